// Checks the corpus with third-party Go modules: `go run . CORPUS`.
//
// Each tool is a function from a case to an error or nil. It must accept genuine input and reject every case with a
// flipped bit. The exceptions are the fields in its table blind, each with its reason. The tool must accept changes in
// these fields, so that the table stays correct.
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

type keys struct {
	Origin, Log, Witness string
	Cose                 []byte
}

type input struct {
	Note, Proof         string
	Leaf, Root, Receipt []byte
	OldRoot             []byte `json:"old_root"`
	NewRoot             []byte `json:"new_root"`
	Path                [][]byte
	Index, Size         uint64
	OldSize             uint64 `json:"old_size"`
	NewSize             uint64 `json:"new_size"`
}

type testCase struct {
	Kind, Name string
	Field      *string
	Input      input
}

type flip struct {
	Path string
	Byte int
	Leaf int64
}

type folder struct {
	Folder string
	Size   int64
	Root   []byte
	Flips  []flip
}

type tool struct {
	name   string
	kinds  []string
	accept func(*keys, *input) error
	blind  map[string]string
}

const noWitnesses = "golang.org/x/mod knows no cosignatures (type 0x04)"

var tools = []tool{
	{"x/mod sumdb", []string{"checkpoint"}, sumdbCheckpoint, map[string]string{
		"witness name": noWitnesses, "witness id": noWitnesses, "witness time": noWitnesses,
		"witness signature, R": noWitnesses, "witness signature, S": noWitnesses,
	}},
	{"x/mod sumdb", []string{"inclusion", "consistency"}, sumdbPath, nil},
	{"transparency-dev", []string{"checkpoint"}, formatsCheckpoint, nil},
	{"transparency-dev", []string{"proof"}, formatsProof, nil},
	{"transparency-dev", []string{"inclusion", "consistency"}, merklePath, nil},
	{"go-cose", []string{"cose", "cose_consistency"}, coseReceipt, map[string]string{
		"size and index": "the signature of RFC 9942 covers the root and neither of them",
	}},
}

var checks int

func check(holds bool, claim string, args ...any) {
	checks++
	if !holds {
		fmt.Printf("FAILED: "+claim+"\n", args...)
		os.Exit(1)
	}
}

func main() {
	corpus := os.Args[1]
	known := new(keys)
	check(json.Unmarshal(read(corpus, "keys.json"), known) == nil, "keys.json is JSON")
	judgeCases(known, lines[testCase](read(corpus, "cases.jsonl")))
	for _, log := range lines[folder](read(corpus, "logs.jsonl")) {
		judgeFolder(known, corpus, &log)
	}
	fmt.Printf("%d passed, 0 failed\n", checks)
}

func judgeCases(known *keys, cases []testCase) {
	for _, tool := range tools {
		var accepted, refused, unseen int
		for _, one := range cases {
			if !slices.Contains(tool.kinds, one.Kind) {
				continue
			}
			err := tool.accept(known, &one.Input)
			field := "none"
			if one.Field != nil {
				field = *one.Field
			}
			_, isBlind := tool.blind[field]
			due := one.Field == nil || isBlind
			check((err == nil) == due, "%s, %s, %s, field %s: %v", tool.name, one.Kind, one.Name, field, err)
			switch {
			case one.Field == nil:
				accepted++
			case err != nil:
				refused++
			default:
				unseen++
			}
		}
		check(accepted >= 7 && refused >= 45, "%s saw %d and %d", tool.name, accepted, refused)
		kinds := strings.Join(tool.kinds, ", ")
		fmt.Printf("%-16s %-24s %d accepted, %d refused, %d not seen\n", tool.name, kinds, accepted, refused, unseen)
	}
}

// judgeFolder compares the files with those that sumdb creates. It also lets sumdb read them, with and without a
// flipped bit.
func judgeFolder(known *keys, corpus string, log *folder) {
	files := map[string][]byte{}
	root := filepath.Join(corpus, log.Folder)
	err := filepath.WalkDir(root, func(path string, entry os.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			name, _ := filepath.Rel(root, path)
			files[filepath.ToSlash(name)] = read(path)
		}
		return err
	})
	check(err == nil, "%s can be read: %v", log.Folder, err)
	built := build(entries(files, log.Size))
	for path, bytes_ := range built {
		check(bytes.Equal(files[path], bytes_), "sumdb: %s of %s", path, log.Folder)
	}
	bundles := int((log.Size + 255) / 256)
	check(len(files) == len(built)+bundles+1, "%s has %d files", log.Folder, len(files))
	for _, leaf := range []int64{0, log.Size / 2, log.Size - 1} {
		err := believes(known, files, leaf)
		check(err == nil, "sumdb: leaf %d of %s: %v", leaf, log.Folder, err)
	}
	for _, flip := range log.Flips {
		check(believes(known, files, flip.Leaf) == nil, "sumdb: leaf %d of %s", flip.Leaf, log.Folder)
		files[flip.Path][flip.Byte] ^= 1
		err := believes(known, files, flip.Leaf)
		check(err != nil, "sumdb: byte %d of %s of %s", flip.Byte, flip.Path, log.Folder)
		files[flip.Path][flip.Byte] ^= 1
	}
	fmt.Printf("tile folder      %-24s %d files, %d flipped bits\n", log.Folder, len(files), len(log.Flips))
}

func read(parts ...string) []byte {
	data, err := os.ReadFile(filepath.Join(parts...))
	check(err == nil, "%v", err)
	return data
}

func lines[T any](text []byte) []T {
	var all []T
	for line := range bytes.SplitSeq(bytes.TrimSpace(text), []byte("\n")) {
		var one T
		err := json.Unmarshal(line, &one)
		check(err == nil, "a line of the corpus: %v", err)
		all = append(all, one)
	}
	return all
}
