// Bank is a small Cosmos SDK application for tests, with the SDK's own accounts, signature checks, fees and payments.
// It runs inside the wrapper, unless the environment variable BANK_WITHOUT_WRAPPER is set.
package main

import (
	"encoding/json"
	"io"
	"os"

	"cosmossdk.io/log"
	storetypes "cosmossdk.io/store/types"
	abci "github.com/cometbft/cometbft/abci/types"
	dbm "github.com/cosmos/cosmos-db"
	"github.com/cosmos/cosmos-sdk/baseapp"
	"github.com/cosmos/cosmos-sdk/codec"
	"github.com/cosmos/cosmos-sdk/codec/address"
	codectestutil "github.com/cosmos/cosmos-sdk/codec/testutil"
	"github.com/cosmos/cosmos-sdk/runtime"
	"github.com/cosmos/cosmos-sdk/server"
	"github.com/cosmos/cosmos-sdk/server/types"
	"github.com/cosmos/cosmos-sdk/std"
	sdk "github.com/cosmos/cosmos-sdk/types"
	"github.com/cosmos/cosmos-sdk/x/auth/ante"
	authkeeper "github.com/cosmos/cosmos-sdk/x/auth/keeper"
	authtx "github.com/cosmos/cosmos-sdk/x/auth/tx"
	authtypes "github.com/cosmos/cosmos-sdk/x/auth/types"
	bankkeeper "github.com/cosmos/cosmos-sdk/x/bank/keeper"
	banktypes "github.com/cosmos/cosmos-sdk/x/bank/types"
	consensuskeeper "github.com/cosmos/cosmos-sdk/x/consensus/keeper"

	"example.com/sequencer-cosmos/command"
	"example.com/sequencer-cosmos/rewind"
)

// With wasmd's prefix, the demo's transactions are valid on both applications.
const addressPrefix = "wasm"

func newCodec() *codec.ProtoCodec {
	cdc := codectestutil.CodecOptions{AccAddressPrefix: addressPrefix}.NewCodec()
	std.RegisterInterfaces(cdc.InterfaceRegistry())
	authtypes.RegisterInterfaces(cdc.InterfaceRegistry())
	banktypes.RegisterInterfaces(cdc.InterfaceRegistry())
	return cdc
}

func newApp(logger log.Logger, database dbm.DB, _ io.Writer, options types.AppOptions) types.Application {
	cdc := newCodec()
	txConfig := authtx.NewTxConfig(cdc, authtx.DefaultSignModes)
	app := baseapp.NewBaseApp("bank", logger, database, txConfig.TxDecoder(), server.DefaultBaseappOptions(options)...)
	app.SetInterfaceRegistry(cdc.InterfaceRegistry())
	keys := storetypes.NewKVStoreKeys("auth", "bank", "consensus")
	app.MountKVStores(keys)

	authority := authtypes.NewModuleAddress("gov").String()
	consensus := consensuskeeper.NewKeeper(cdc, runtime.NewKVStoreService(keys["consensus"]), authority, nil)
	app.SetParamStore(consensus.ParamsStore)
	accounts := authkeeper.NewAccountKeeper(
		cdc,
		runtime.NewKVStoreService(keys["auth"]),
		authtypes.ProtoBaseAccount,
		map[string][]string{authtypes.FeeCollectorName: nil},
		address.NewBech32Codec(addressPrefix),
		addressPrefix,
		authority,
	)
	bank := bankkeeper.NewBaseKeeper(cdc, runtime.NewKVStoreService(keys["bank"]), accounts, nil, authority, logger)
	banktypes.RegisterMsgServer(app.MsgServiceRouter(), bankkeeper.NewMsgServerImpl(bank))
	banktypes.RegisterQueryServer(app.GRPCQueryRouter(), bank)

	anteHandler, err := ante.NewAnteHandler(ante.HandlerOptions{
		AccountKeeper:   accounts,
		BankKeeper:      bank,
		SignModeHandler: txConfig.SignModeHandler(),
	})
	if err != nil {
		panic(err)
	}
	app.SetAnteHandler(anteHandler)
	app.SetInitChainer(func(ctx sdk.Context, request *abci.RequestInitChain) (*abci.ResponseInitChain, error) {
		var state map[string]json.RawMessage
		if err := json.Unmarshal(request.AppStateBytes, &state); err != nil {
			return nil, err
		}
		accounts.InitGenesis(ctx, authtypes.GetGenesisStateFromAppState(cdc, state))
		bank.InitGenesis(ctx, banktypes.GetGenesisStateFromAppState(cdc, state))
		return &abci.ResponseInitChain{}, nil
	})
	if err := app.LoadLatestVersion(); err != nil {
		panic(err)
	}
	return &runtime.App{BaseApp: app}
}

func defaultState(types.AppOptions) map[string]json.RawMessage {
	cdc := newCodec()
	return map[string]json.RawMessage{
		"auth": cdc.MustMarshalJSON(authtypes.DefaultGenesisState()),
		"bank": cdc.MustMarshalJSON(banktypes.DefaultGenesisState()),
	}
}

func main() {
	create := rewind.Wrap(newApp)
	if os.Getenv("BANK_WITHOUT_WRAPPER") != "" {
		create = newApp
	}
	command.Run(addressPrefix, create, defaultState)
}
