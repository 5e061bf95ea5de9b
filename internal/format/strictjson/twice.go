package strictjson

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
)

// DecodeTwice reads the next value into whole, with the options of the decoder. It also reads it into probe, which has
// pointers for only some keys, and so shows whether those are there.
func DecodeTwice(decoder *jsontext.Decoder, whole, probe any) error {
	text, err := decoder.ReadValue()
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, whole, decoder.Options()); err != nil {
		return err
	}
	return json.Unmarshal(text, probe, decoder.Options(), json.RejectUnknownMembers(false))
}
