// This file checks that the files shape-*.json and retry-*.json keep their meaning.

package compat

import (
	"bytes"
	"embed"
	"encoding/binary"
	"io/fs"
	"strings"
	"testing"
	"unicode/utf16"

	p "github.com/swactor/provisioning"
)

//go:embed shape-*.json retry-*.json
var typedFiles embed.FS

// encodings returns a text as different editors save it.
func encodings(text []byte) map[string][]byte {
	marked := "\ufeff" + string(text)
	all := map[string][]byte{"utf-8": text, "bom": []byte(marked), "crlf": bytes.ReplaceAll(text, []byte("\n"), []byte("\r\n"))}
	for _, unit := range utf16.Encode([]rune(marked)) {
		all["utf-16le"] = binary.LittleEndian.AppendUint16(all["utf-16le"], unit)
		all["utf-16be"] = binary.BigEndian.AppendUint16(all["utf-16be"], unit)
	}
	return all
}

// parsed returns what a build reads from each file in each encoding.
func parsed(t *testing.T) map[string]any {
	names, err := fs.Glob(typedFiles, "*")
	must(t, err)
	all := map[string]any{}
	for _, name := range names {
		file, err := typedFiles.ReadFile(name)
		must(t, err)
		for encoding, text := range encodings(file) {
			key := name + ":" + encoding
			if strings.HasPrefix(name, "retry-") {
				all[key], err = p.ParseRetryPolicy(text)
			} else {
				all[key], err = p.ParseShape(text)
			}
			if err != nil {
				t.Errorf("%s is refused: %v", key, err)
			}
		}
	}
	return all
}

func TestWriteShapes(t *testing.T) { save(t, "parsed.json", parsed(t)) }
func TestReadShapes(t *testing.T)  { sameAsSaved(t, "parsed.json", parsed(t)) }
