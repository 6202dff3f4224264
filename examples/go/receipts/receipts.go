// Package receipts checks a receipt with the libraries of Go's checksum database.
package receipts

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/fxamacker/cbor/v2"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"
)

// Receipt has the parts that prove a record.
type Receipt struct {
	Leaf  []byte `cbor:"leaf"`
	Proof string `cbor:"proof"`
	Body  []byte `cbor:"body"`
	Salt  []byte `cbor:"salt"`
}

// leaf has the fields of docs/internals/format/proof.md.
type leaf struct {
	_                                                       struct{} `cbor:",toarray"`
	Version, Kind, Seq                                      int64
	Collection, Key                                         []byte
	Revision, PreviousSeq, Time, Schema, Txn, Actor, Hasher any
	Commitment                                              []byte
	BodyLength                                              int64
}

const kindRecord = 1

// Check proves that the log of verifierKey has a record with this key, and decodes its document.
func (r Receipt) Check(verifierKey, key string, document any) error {
	var record leaf
	if err := cbor.Unmarshal(r.Leaf, &record); err != nil {
		return err
	}
	if record.Kind != kindRecord || string(record.Key) != key {
		return errors.New("the receipt is for another record")
	}
	commitment := sha256.Sum256(slices.Concat([]byte("blockdb/body/v1\n"), r.Salt, r.Body))
	if len(r.Salt) != 16 || !bytes.Equal(commitment[:], record.Commitment) {
		return errors.New("the document does not match the leaf")
	}

	// The proof has a title, the index and the hashes. The checkpoint follows an empty line.
	head, checkpoint, _ := strings.Cut(r.Proof, "\n\n")
	tree, err := signedTree(checkpoint, verifierKey)
	if err != nil {
		return err
	}
	lines := strings.Split(head, "\n")
	var path tlog.RecordProof
	for _, line := range lines[min(2, len(lines)):] {
		hash, err := tlog.ParseHash(line)
		if err != nil {
			return err
		}
		path = append(path, hash)
	}
	if err := tlog.CheckRecord(path, tree.N, tree.Hash, record.Seq, tlog.RecordHash(r.Leaf)); err != nil {
		return err
	}
	return cbor.Unmarshal(r.Body, document)
}

// signedTree verifies the signature of a checkpoint, and returns its size and root.
func signedTree(checkpoint, verifierKey string) (tlog.Tree, error) {
	verifier, err := note.NewVerifier(verifierKey)
	if err != nil {
		return tlog.Tree{}, err
	}
	signed, err := note.Open([]byte(checkpoint), note.VerifierList(verifier))
	if err != nil {
		return tlog.Tree{}, err
	}
	lines := strings.Split(signed.Text, "\n")
	if len(lines) < 3 || lines[0] != verifier.Name() {
		return tlog.Tree{}, errors.New("the checkpoint is of another log")
	}
	size, sizeErr := strconv.ParseInt(lines[1], 10, 64)
	root, rootErr := tlog.ParseHash(lines[2])
	return tlog.Tree{N: size, Hash: root}, errors.Join(sizeErr, rootErr)
}
