package main

import (
	"bytes"
	"math/rand"
	"strings"

	"sigs.k8s.io/yaml"
)

// Pieces of strings, by the property of the YAML output that they exercise.
var (
	wordPieces  = []string{" ", " ", " ", " ", "a", "word", "several", "é", "it's", "abcdefghijklmnopqrstuvwxyzabcde"}
	blockPieces = []string{"\n", "\n", "\u2028", "\u2029", "  "}
	otherPieces = []string{
		"\t", "\r", "\x00", "\a", "\b", "\v", "\f", "\x1b", "\x01", "\u00a0", "\ufeff", "\ufffd", "😀", "\\", "\"", "'", "#", ":", "-", "?", ",",
		"[", "]", "{", "}", "&", "*", "!", "|", ">", "%", "@", "`", "---", "...", "~", "=", "<<", "1", "0x", ".", "e", "_", "no", "2001-02-03",
	}
	keyPieces = []string{"0", "0", "1", "2", "9", "10", "007", "a", "b", "Z", "é", "-", "_", ".", "/", "~"}
)

type yamlSampler struct{ *rand.Rand }

func (s yamlSampler) join(most int, pools ...[]string) string {
	var out strings.Builder
	for range s.Intn(most + 1) {
		pool := pools[s.Intn(len(pools))]
		out.WriteString(pool[s.Intn(len(pool))])
	}
	return out.String()
}

func (s yamlSampler) text() string {
	switch s.Intn(6) {
	case 0:
		return s.join(3, otherPieces)
	case 1:
		return s.join(5, wordPieces, blockPieces, otherPieces)
	case 2:
		return s.join(6, wordPieces, blockPieces)
	case 3:
		return s.join(40, wordPieces) + s.join(1, blockPieces, otherPieces) + s.join(30, wordPieces)
	}
	return s.join(8, wordPieces)
}

func (s yamlSampler) value(depth int) any {
	choice := s.Intn(8)
	switch {
	case depth > 0 && choice < 2:
		list := []any{}
		for range s.Intn(3) {
			list = append(list, s.value(depth-1))
		}
		return list
	case depth > 0 && choice < 5:
		// Three keys can form a cycle in the library's order, which it then writes at random.
		entries := object{}
		for range s.Intn(3) {
			entries[s.text()] = s.value(depth - 1)
		}
		return entries
	case choice == 5:
		return []any{nil, true, s.Int63(), -s.Intn(100), s.NormFloat64() * 1e6, s.Float64() / 1e4, 1e21, uint64(1) << 63}[s.Intn(8)]
	}
	return s.text()
}

// writeYAML writes one line per generated document: a JSON array of the document as JSON and of the YAML that kubectl's library prints.
func writeYAML(path string, count int) {
	s := yamlSampler{rand.New(rand.NewSource(1))}
	var plain bytes.Buffer
	for i := range count {
		document := s.value(3)
		if i%3 == 0 {
			shared := s.join(2, keyPieces)
			document = object{shared + s.join(3, keyPieces): 1, shared + s.join(3, keyPieces): 2}
		}
		text := marshal(document)
		printed, err := yaml.JSONToYAML(text)
		if err != nil {
			continue // its parser rejects some valid JSON, such as keys above 1024 characters
		}
		plain.Write(append(marshal([]string{string(text), string(printed)}), '\n'))
	}
	writeCompressed(path, plain.Bytes())
}
