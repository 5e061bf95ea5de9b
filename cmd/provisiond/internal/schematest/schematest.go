// Package schematest checks a file as an editor does, without any code of our own reader.
package schematest

import (
	"bytes"
	"sync"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v4"
)

// Validator returns a function that checks YAML against a JSON Schema. Its first call reads the schema, and checks
// that against the standard. It uses no network.
func Validator(read func() ([]byte, error)) func(file []byte) error {
	compile := sync.OnceValues(func() (*jsonschema.Schema, error) {
		text, err := read()
		if err != nil {
			return nil, err
		}
		document, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
		if err != nil {
			return nil, err
		}
		const name = "urn:provisiond"
		compiler := jsonschema.NewCompiler()
		if err := compiler.AddResource(name, document); err != nil {
			return nil, err
		}
		return compiler.Compile(name)
	})
	return func(file []byte) error {
		schema, err := compile()
		if err != nil {
			return err
		}
		var value any
		if err := yaml.Unmarshal(file, &value); err != nil {
			return err
		}
		return schema.Validate(value)
	}
}
