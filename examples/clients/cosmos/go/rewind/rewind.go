// Package rewind lets a Cosmos SDK application discard an uncommitted block without a restart.
package rewind

import (
	"context"
	"io"

	"cosmossdk.io/log"
	abci "github.com/cometbft/cometbft/abci/types"
	dbm "github.com/cosmos/cosmos-db"
	"github.com/cosmos/cosmos-sdk/server"
	"github.com/cosmos/cosmos-sdk/server/types"
)

// The adapter recognizes a wrapped application by its answer to this query.
const probePath = "/sequencer/rewinds"

// Wrap returns a constructor for an application in which FinalizeBlock replaces any uncommitted block.
// The application must keep all its state in the SDK's stores, and use server.DefaultBaseappOptions.
func Wrap(create types.AppCreator) types.AppCreator {
	return func(logger log.Logger, database dbm.DB, trace io.Writer, options types.AppOptions) types.Application {
		return &application{Application: create(logger, database, trace, storeOptions{options})}
	}
}

// storeOptions overrides the settings with which the stores cannot be reloaded.
type storeOptions struct{ types.AppOptions }

func (options storeOptions) Get(key string) any {
	switch key {
	case server.FlagInterBlockCache:
		return false // The cache would keep the writes of a discarded block.
	case server.FlagIAVLSyncPruning:
		return true // Each reload would leak one pruning goroutine per store.
	}
	return options.AppOptions.Get(key)
}

type application struct {
	types.Application
	hasUncommittedBlock bool
}

func (app *application) FinalizeBlock(block *abci.RequestFinalizeBlock) (*abci.ResponseFinalizeBlock, error) {
	if app.hasUncommittedBlock {
		if err := app.CommitMultiStore().LoadLatestVersion(); err != nil {
			return nil, err
		}
		// A proposal makes the application branch its state from the reloaded stores, even if it is rejected.
		if _, err := app.ProcessProposal(&abci.RequestProcessProposal{Height: block.Height, Time: block.Time}); err != nil {
			return nil, err
		}
	}
	app.hasUncommittedBlock = true
	return app.Application.FinalizeBlock(block)
}

func (app *application) Commit() (*abci.ResponseCommit, error) {
	app.hasUncommittedBlock = false
	return app.Application.Commit()
}

func (app *application) Query(ctx context.Context, query *abci.RequestQuery) (*abci.ResponseQuery, error) {
	if query.Path == probePath {
		return &abci.ResponseQuery{Value: []byte(probePath)}, nil
	}
	return app.Application.Query(ctx, query)
}
