// Package command gives an application the two commands that the adapter and its demo use.
package command

import (
	"encoding/json"
	"os"

	cmtconfig "github.com/cometbft/cometbft/config"
	"github.com/cosmos/cosmos-sdk/server"
	servercmd "github.com/cosmos/cosmos-sdk/server/cmd"
	"github.com/cosmos/cosmos-sdk/server/types"
	sdk "github.com/cosmos/cosmos-sdk/types"
	genutil "github.com/cosmos/cosmos-sdk/x/genutil/types"
	"github.com/spf13/cobra"
)

// Run executes the SDK's own command "start", or an "init" that writes a genesis with the modules' default state.
func Run(addressPrefix string, create types.AppCreator, defaultState func(types.AppOptions) map[string]json.RawMessage) {
	config := sdk.GetConfig()
	config.SetBech32PrefixForAccount(addressPrefix, addressPrefix+"pub")
	config.SetBech32PrefixForValidator(addressPrefix+"valoper", addressPrefix+"valoperpub")
	config.SetBech32PrefixForConsensusNode(addressPrefix+"valcons", addressPrefix+"valconspub")

	root := &cobra.Command{
		PersistentPreRunE: func(command *cobra.Command, _ []string) error {
			return server.InterceptConfigsPreRunHandler(command, "", nil, cmtconfig.DefaultConfig())
		},
	}
	root.AddCommand(server.StartCmd(create, ""), &cobra.Command{
		Use:   "init NAME",
		Short: "Write a default genesis",
		Args:  cobra.ExactArgs(1),
		RunE: func(command *cobra.Command, arguments []string) error {
			node := server.GetServerContextFromCmd(command)
			state, err := json.Marshal(defaultState(node.Viper))
			if err != nil {
				return err
			}
			genesis := genutil.NewAppGenesisWithVersion(arguments[0], state)
			if err := genesis.ValidateAndComplete(); err != nil {
				return err
			}
			return genesis.SaveAs(node.Config.GenesisFile())
		},
	})
	if servercmd.Execute(root, "", "") != nil {
		os.Exit(1)
	}
}
