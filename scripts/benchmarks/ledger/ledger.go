package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"sync"

	abci "github.com/cometbft/cometbft/abci/types"
	"github.com/cometbft/cometbft/crypto/ed25519"
	"github.com/cosmos/iavl"
)

// A transfer has fixed fields in big-endian order, and peers.py signs them:
//
//	network (32) | payer (32) | nonce key (1) | sequence (8) | valid until (8) | fee (8) |
//	asset (16) | recipient (32) | amount (8) | memo (31) | signature (64)
//
// The memo brings it to the 240 bytes that a transfer has on the sequencer.
const (
	transferBytes = 240
	signedBytes   = transferBytes - ed25519.SignatureSize
	minimumFee    = 10
	// A node that is one block behind sees a caller's next transfer before it has executed her last one.
	maxSequenceGap = 64
	// Every account starts with this amount of each asset, which replaces a list in the genesis.
	initialBalance = 1 << 50
	// This limits the transfers whose signatures are remembered until their block.
	maxVerified = 100_000
)

var (
	network = sha256.Sum256([]byte("transfers"))

	errMalformed = errors.New("malformed")
	errSignature = errors.New("bad signature")
	errSequence  = errors.New("wrong sequence number")
	errFee       = errors.New("fee not paid")
	errExpired   = errors.New("expired")
	errBalance   = errors.New("balance too low")
)

type transfer struct {
	payer                                    ed25519.PubKey
	sequence, validUntil, fee, amount        uint64
	sequenceKey, feeKey, debitKey, creditKey string
}

func decode(tx []byte) (transfer, error) {
	if len(tx) != transferBytes || !bytes.Equal(tx[:32], network[:]) {
		return transfer{}, errMalformed
	}
	payer, asset := string(tx[32:64]), string(tx[89:105])
	return transfer{
		payer:       tx[32:64],
		sequence:    binary.BigEndian.Uint64(tx[65:]),
		validUntil:  binary.BigEndian.Uint64(tx[73:]),
		fee:         binary.BigEndian.Uint64(tx[81:]),
		amount:      binary.BigEndian.Uint64(tx[137:]),
		sequenceKey: "s" + string(tx[32:65]),
		feeKey:      "f" + payer,
		debitKey:    "b" + asset + payer,
		creditKey:   "b" + asset + string(tx[105:137]),
	}, nil
}

// Ledger is an application that moves balances in an IAVL tree. It verifies each signature once.
//
// The tree is written once for each block and is not synced, because CometBFT replays its own synced blocks after a
// crash.
type Ledger struct {
	abci.BaseApplication

	// OnCommit is called with the results of each block once it is stored.
	OnCommit func(height int64, txs [][]byte, results []*abci.ExecTxResult)

	lock     sync.Mutex
	tree     *iavl.MutableTree
	values   map[string]uint64 // A cache of the tree, which includes the writes of the open block.
	written  map[string]struct{}
	verified map[string]struct{}
	txs      [][]byte
	results  []*abci.ExecTxResult
}

func NewLedger(tree *iavl.MutableTree) *Ledger {
	return &Ledger{
		tree:     tree,
		values:   map[string]uint64{},
		written:  map[string]struct{}{},
		verified: map[string]struct{}{},
	}
}

func (l *Ledger) get(key string) uint64 {
	value, isCached := l.values[key]
	if isCached {
		return value
	}
	stored, err := l.tree.Get([]byte(key))
	if err != nil {
		panic(err)
	}
	if stored != nil {
		value = binary.BigEndian.Uint64(stored)
	} else if key[0] != 's' {
		value = initialBalance
	}
	l.values[key] = value
	return value
}

func (l *Ledger) set(key string, value uint64) {
	l.values[key] = value
	l.written[key] = struct{}{}
}

func (l *Ledger) Info(context.Context, *abci.RequestInfo) (*abci.ResponseInfo, error) {
	if l.tree.Version() == 0 {
		return &abci.ResponseInfo{}, nil
	}
	return &abci.ResponseInfo{LastBlockHeight: l.tree.Version(), LastBlockAppHash: l.tree.Hash()}, nil
}

func (l *Ledger) CheckTx(_ context.Context, request *abci.RequestCheckTx) (*abci.ResponseCheckTx, error) {
	if err := l.admit(request.Tx); err != nil {
		return &abci.ResponseCheckTx{Code: 1, Log: err.Error()}, nil
	}
	return &abci.ResponseCheckTx{}, nil
}

func (l *Ledger) admit(tx []byte) error {
	t, err := decode(tx)
	if err != nil {
		return err
	}
	l.lock.Lock()
	next, funds := l.get(t.sequenceKey), l.get(t.feeKey)
	l.lock.Unlock()
	switch {
	case t.sequence < next || t.sequence > next+maxSequenceGap:
		return errSequence
	case t.fee < minimumFee || t.fee > funds:
		return errFee
	case !t.payer.VerifySignature(tx[:signedBytes], tx[signedBytes:]):
		return errSignature
	}
	l.lock.Lock()
	defer l.lock.Unlock()
	if len(l.verified) >= maxVerified {
		clear(l.verified)
	}
	l.verified[string(tx)] = struct{}{}
	return nil
}

// findForged verifies, in one batch, the signatures that CheckTx has not seen.
func (l *Ledger) findForged(txs [][]byte) map[int]bool {
	batch := ed25519.NewBatchVerifier()
	var positions []int
	for position, tx := range txs {
		if _, isKnown := l.verified[string(tx)]; isKnown {
			delete(l.verified, string(tx))
		} else if len(tx) == transferBytes {
			if err := batch.Add(ed25519.PubKey(tx[32:64]), tx[:signedBytes], tx[signedBytes:]); err != nil {
				panic(err) // It checks only the lengths.
			}
			positions = append(positions, position)
		}
	}
	forged := map[int]bool{}
	if len(positions) > 0 {
		if areValid, isValid := batch.Verify(); !areValid {
			for index, position := range positions {
				forged[position] = !isValid[index]
			}
		}
	}
	return forged
}

func (l *Ledger) execute(tx []byte, now uint64) error {
	t, err := decode(tx)
	switch {
	case err != nil:
		return err
	case t.validUntil < now:
		return errExpired
	case t.sequence != l.get(t.sequenceKey):
		return errSequence
	case t.fee < minimumFee || t.fee > l.get(t.feeKey):
		return errFee
	}
	l.set(t.sequenceKey, t.sequence+1)
	l.set(t.feeKey, l.get(t.feeKey)-t.fee)
	if t.amount > l.get(t.debitKey) {
		return errBalance
	}
	l.set(t.debitKey, l.get(t.debitKey)-t.amount)
	l.set(t.creditKey, l.get(t.creditKey)+t.amount)
	return nil
}

func (l *Ledger) FinalizeBlock(_ context.Context, block *abci.RequestFinalizeBlock) (*abci.ResponseFinalizeBlock, error) {
	l.lock.Lock()
	defer l.lock.Unlock()
	forged := l.findForged(block.Txs)
	l.txs, l.results = block.Txs, make([]*abci.ExecTxResult, len(block.Txs))
	for position, tx := range block.Txs {
		err := errSignature
		if !forged[position] {
			err = l.execute(tx, uint64(block.Time.Unix()))
		}
		l.results[position] = &abci.ExecTxResult{}
		if err != nil {
			l.results[position] = &abci.ExecTxResult{Code: 1, Log: err.Error()}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(l.written)) { // The root of an IAVL tree depends on this order.
		if _, err := l.tree.Set([]byte(key), binary.BigEndian.AppendUint64(nil, l.values[key])); err != nil {
			return nil, err
		}
	}
	clear(l.written)
	return &abci.ResponseFinalizeBlock{TxResults: l.results, AppHash: l.tree.WorkingHash()}, nil
}

func (l *Ledger) Commit(context.Context, *abci.RequestCommit) (*abci.ResponseCommit, error) {
	l.lock.Lock()
	defer l.lock.Unlock()
	_, height, err := l.tree.SaveVersion()
	if err != nil {
		return nil, err
	}
	l.OnCommit(height, l.txs, l.results)
	return &abci.ResponseCommit{}, nil
}
