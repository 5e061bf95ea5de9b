// This file writes and reads requests, so that no release drops a field of another one.

package replicas

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/swactor/provisioning"
)

// ErrVersion: the caller or the owner of a run cannot read all fields of a request or of
// the shape, because the other runs a later release. Try again when the deploy is complete.
var ErrVersion = errors.New("replicas: this release does not know the request")

// encodedRequest is a request as it is in etcd. The first release ignores unknown fields,
// but refuses unknown kinds. So a shape that it cannot read is in LaterShape, and the kind
// ends in laterKind.
type encodedRequest struct {
	request
	LaterShape *provisioning.ClusterShape `json:"laterShape,omitempty"`
}

const laterKind = " with later fields"

func (q request) encode() (string, error) {
	e := encodedRequest{request: q}
	if hasLaterFields(q.Shape) {
		e.Kind, e.Shape, e.LaterShape = q.Kind+laterKind, nil, q.Shape
	}
	text, err := json.Marshal(e)
	return string(text), err
}

// decodeRequest reads a request. If it cannot read all of it, the result has only the
// reason and the answer, if there is one.
func decodeRequest(key string, text []byte) request {
	var e encodedRequest
	err := decodeStrictly(text, &e)
	q := e.request
	q.key, q.Kind, q.Shape = key, strings.TrimSuffix(q.Kind, laterKind), cmp.Or(q.Shape, e.LaterShape)
	if err == nil && q.Answer == nil && (q.Shape != nil) != (q.Kind == submit || q.Kind == update) {
		err = fmt.Errorf("the shape is missing or does not belong to the kind %q", q.Kind)
	}
	if err == nil {
		return q
	}
	var known struct{ Answer *answer }
	if json.Unmarshal(text, &known) != nil {
		known.Answer = nil
	}
	return request{key: key, Answer: known.Answer, unreadable: fmt.Errorf("%w: %w", ErrVersion, err)}
}

func decodeStrictly(text []byte, to any) error {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	return decoder.Decode(to)
}

// hasLaterFields reports whether a shape sets a field that the first release lacks.
func hasLaterFields(shape *provisioning.ClusterShape) bool {
	text, err := json.Marshal(shape)
	return err != nil || decodeStrictly(text, new(firstShape)) != nil
}

// firstShape has the fields of a shape in the first release. Never add to it.
type firstShape struct {
	RunID, Generation json.RawMessage
	Groups            []struct {
		RunID, GroupID, Role, Count, Except, Provider json.RawMessage

		Shape struct {
			Image, InstanceType, Region, Interruptible, MaxPricePerHour, DiskGB, GPUName,
			MinGPURAMMB, MinDownMbps, MinUpMbps, MinReliability, RequireVerified, ProviderLabels json.RawMessage
		}
		Boot struct {
			SSHUser, VerifyCommands, StartSwactorCommand, StdoutSources, StderrSources, Env, Args json.RawMessage

			Mounts []struct{ Source, Target, ReadOnly json.RawMessage }
		}
		SwarmJoin struct{ OrchSwactorAddr, JoinTokenRef json.RawMessage }
		Rollout   struct{ MaxUnavailable, Surge, MinReadySeconds, HaltAfter json.RawMessage }
	}
}
