// This file keeps a misspelled count from emptying a group, whichever decoder reads the shape.

package provisioning

import (
	"encoding/json/jsontext"

	"github.com/swactor/provisioning/internal/format/strictjson"
)

// GroupSpecs are the groups of a shape.
type GroupSpecs []NodeGroupSpec

// UnmarshalJSONFrom returns a [*ShapeError] for a group without "count", as [ParseShape] does. Packages
// encoding/json and encoding/json/v2 call it. It is no method of NodeGroupSpec, because a struct that
// embeds one would then lose its other fields.
func (groups *GroupSpecs) UnmarshalJSONFrom(decoder *jsontext.Decoder) error {
	var counted []struct {
		Count *int `json:"count"`
	}
	if err := strictjson.DecodeTwice(decoder, (*[]NodeGroupSpec)(groups), &counted); err != nil {
		return err
	}
	for i, g := range counted {
		if g.Count == nil {
			return &ShapeError{Faults: []ShapeFault{{Group: copyID((*groups)[i].GroupID), Position: i, Field: "count", Problem: "is missing"}}}
		}
	}
	return nil
}
