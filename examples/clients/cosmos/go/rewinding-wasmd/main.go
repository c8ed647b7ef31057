// Rewinding-wasmd runs wasmd's unmodified application inside the wrapper.
package main

import (
	"encoding/json"
	"io"

	"cosmossdk.io/log"
	"github.com/CosmWasm/wasmd/app"
	dbm "github.com/cosmos/cosmos-db"
	"github.com/cosmos/cosmos-sdk/server"
	"github.com/cosmos/cosmos-sdk/server/types"

	"example.com/sequencer-cosmos/command"
	"example.com/sequencer-cosmos/rewind"
)

func newApp(logger log.Logger, database dbm.DB, trace io.Writer, options types.AppOptions) types.Application {
	return app.NewWasmApp(logger, database, trace, true, options, nil, server.DefaultBaseappOptions(options)...)
}

func defaultState(options types.AppOptions) map[string]json.RawMessage {
	return app.NewWasmApp(log.NewNopLogger(), dbm.NewMemDB(), nil, false, options, nil).DefaultGenesis()
}

func main() {
	command.Run(app.Bech32Prefix, rewind.Wrap(newApp), defaultState)
}
