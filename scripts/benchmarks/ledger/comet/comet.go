// Package comet creates the CometBFT nodes of the benchmarks.
package comet

import (
	"path/filepath"

	"github.com/cometbft/cometbft/config"
	cometlog "github.com/cometbft/cometbft/libs/log"
	"github.com/cometbft/cometbft/node"
	"github.com/cometbft/cometbft/p2p"
	"github.com/cometbft/cometbft/privval"
	"github.com/cometbft/cometbft/proxy"
	"github.com/spf13/viper"

	abci "github.com/cometbft/cometbft/abci/types"
)

// GCPercent lets the heap grow further than Go's default, which saves CPU time.
const GCPercent = 400

// ReadConfig returns the settings in a node's directory.
func ReadConfig(home string) (*config.Config, error) {
	settings := config.DefaultConfig()
	viper.SetConfigFile(filepath.Join(home, "config", "config.toml"))
	if err := viper.ReadInConfig(); err != nil {
		return nil, err
	}
	if err := viper.Unmarshal(settings); err != nil {
		return nil, err
	}
	return settings.SetRoot(home), settings.ValidateBasic()
}

// NewNode returns a validator that runs the application in this process and logs nothing.
func NewNode(settings *config.Config, application abci.Application) (*node.Node, error) {
	nodeKey, err := p2p.LoadNodeKey(settings.NodeKeyFile())
	if err != nil {
		return nil, err
	}
	return node.NewNode(
		settings,
		privval.LoadFilePV(settings.PrivValidatorKeyFile(), settings.PrivValidatorStateFile()),
		nodeKey,
		proxy.NewConnSyncLocalClientCreator(application),
		node.DefaultGenesisDocProviderFunc(settings),
		config.DefaultDBProvider,
		node.DefaultMetricsProvider(settings.Instrumentation),
		cometlog.NewNopLogger(),
	)
}
