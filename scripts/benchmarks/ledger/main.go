// Command sequencer-ledger runs a CometBFT node with an application that does the job of a transfer on the sequencer.
//
// It decodes a transfer, verifies its Ed25519 signature once, checks its sequence number and fee, moves a balance in a
// Merkle tree, returns the root and stores the tree. Unlike the sequencer, it returns no proof and keeps no index.
//
//	go tool sequencer-ledger --home DIRECTORY --port PORT
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"runtime/debug"
	"syscall"

	"example.com/sequencer-ledger/comet"
	"github.com/cosmos/iavl"
	iavldb "github.com/cosmos/iavl/db"
)

const cachedNodes = 100_000

func main() {
	home := flag.String("home", "", "the node's directory")
	port := flag.Int("port", 0, "the loopback port on which the application answers broadcast_tx_commit itself")
	flag.Parse()
	debug.SetGCPercent(comet.GCPercent)
	if err := run(*home, *port); err != nil {
		log.Fatal(err)
	}
}

func run(home string, port int) error {
	settings, err := comet.ReadConfig(home)
	if err != nil {
		return err
	}
	database, err := iavldb.NewDB("ledger", "goleveldb", settings.DBDir())
	if err != nil {
		return err
	}
	// The ledger has its own cache, so IAVL's second copy of the leaves would only cost writes.
	tree := iavl.NewMutableTree(database, cachedNodes, true, iavl.NewNopLogger())
	if _, err := tree.Load(); err != nil {
		return err
	}
	ledger := NewLedger(tree)
	validator, err := comet.NewNode(settings, ledger)
	if err != nil {
		return err
	}
	waiting := &Waiting{Mempool: validator.Mempool()}
	ledger.OnCommit = waiting.OnCommit
	go func() { log.Fatal(http.ListenAndServe(fmt.Sprintf("127.0.0.1:%d", port), waiting)) }()
	if err := validator.Start(); err != nil {
		return err
	}
	interrupted, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	<-interrupted.Done()
	return validator.Stop()
}
