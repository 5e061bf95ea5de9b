package replicas

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// A struct with its own UnmarshalJSON would hide unknown fields from decodeStrictly.
func TestEveryPartOfAShapeRefusesUnknownFields(t *testing.T) {
	var check func(reflect.Type)
	check = func(part reflect.Type) {
		switch part.Kind() {
		case reflect.Pointer, reflect.Slice, reflect.Map:
			check(part.Elem())
		case reflect.Struct:
			require.Error(t, decodeStrictly([]byte(`{"later":1}`), reflect.New(part).Interface()), "%v", part)
			for field := range part.Fields() {
				if field.IsExported() {
					check(field.Type)
				}
			}
		}
	}
	check(reflect.TypeFor[provisioning.ClusterShape]())
}

func TestARequestWithALaterShapeIsRead(t *testing.T) {
	q := decodeRequest("key", []byte(`{"kind":"submit with later fields","laterShape":{"runId":"a","groups":[{"groupId":"w","count":1,"shape":{"zone":"b"}}]}}`))
	require.NoError(t, q.unreadable)
	require.Equal(t, submit, q.Kind)
	require.Equal(t, "b", q.Shape.Groups[0].Shape.Zone)
}

// A new field that is written although it is not set would make the previous release refuse
// every shape during a deploy.
func TestAShapeWithoutNewFieldsKeepsItsEncoding(t *testing.T) {
	const text = `{"kind":"submit","shape":{"runId":"a","generation":1,"groups":[{"runId":"a","groupId":"w","role":"r","count":2,"except":[1],"provider":"p",
		"shape":{"image":"i","instanceType":"t","region":"r","interruptible":true,"maxPricePerHour":1,"diskGB":1,"gpuName":"g","minGPURAMMB":1,
			"minDownMbps":1,"minUpMbps":1,"minReliability":1,"requireVerified":true,"providerLabels":{"a":"b"}},
		"boot":{"sshUser":"u","verifyCommands":["v"],"startSwactorCommand":"s","stdoutSources":["o"],"stderrSources":["e"],"env":{"A":"b"},"args":["a"],
			"mounts":[{"source":"s","target":"t","readOnly":true}]},
		"swarmJoin":{"orchSwactorAddr":"o","joinTokenRef":"j"},
		"rollout":{"maxUnavailable":"10%","surge":"20%","minReadySeconds":1,"haltAfter":1}}]}}`
	var q request
	require.NoError(t, json.Unmarshal([]byte(text), &q))
	encoded, err := q.encode()
	require.NoError(t, err)
	require.JSONEq(t, text, encoded)
}
