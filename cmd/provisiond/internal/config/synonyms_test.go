package config

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestEachSynonymNamesOneKeyThatExists(t *testing.T) {
	check := func(table map[string][]string, object *schema, add func(string) []string) {
		for key, words := range table {
			assert.NotNil(t, object.at(strings.Split(key, ".")...), key)
			for _, word := range words {
				_, err := parseEdited("", add(word+": 1")...)
				assert.ErrorContains(t, err, word+`: is not a known key; did you mean "`+key+`"?`)
			}
		}
	}
	check(synonyms, fileSchema().at("groups", "*"), inGroup)
	check(topSynonyms, fileSchema(), atTop)
}

func TestAHintAboutFilesSaysWhatIsShipped(t *testing.T) {
	for key, want := range map[string]string{"working_dir: /app": `begin "command" with "cd DIR &&"`, "files: [app]": "name one directory"} {
		_, err := parseEdited("", inGroup(key)...)
		assert.ErrorContains(t, err, want)
	}
}
