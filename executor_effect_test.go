package provisioning

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"reflect"
	"testing"
	"time"
	"unsafe"

	"github.com/stretchr/testify/require"
)

func effectWithASecret() Effect {
	group := NodeGroupSpec{GroupID: "w", Shape: NodeShape{Image: "v1"}, Boot: BootSpec{Env: map[string]string{"TOKEN": "hunter2"}}}
	return Effect{Key: ExternalKey{Run: "r", Node: "w-0", Attempt: 1}, template: newTemplate("r", group)}
}

// fillAny gives a value, which may be an unexported field, something other than its zero value.
func fillAny(t *testing.T, v reflect.Value) {
	v = reflect.NewAt(v.Type(), unsafe.Pointer(v.UnsafeAddr())).Elem()
	switch {
	case v.Type() == reflect.TypeFor[*template]():
		v.Set(reflect.ValueOf(newTemplate("r", NodeGroupSpec{GroupID: "w", Provider: "other"})))
	case v.Type() == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Date(2026, 1, 1, 0, 0, 0, 1, time.UTC)))
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.Kind() == reflect.String:
		v.SetString("not UTF-8: \xff") // a provider may name a lease like that
	case v.CanInt():
		v.SetInt(1)
	case v.CanUint():
		v.SetUint(1)
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillAny(t, v.Elem())
	case v.Kind() == reflect.Struct:
		for _, field := range v.Fields() {
			fillAny(t, field)
		}
	default:
		t.Fatalf("teach this test to fill a %v", v.Type())
	}
}

// This test fails if a field is added to Effect, and not to effectJSON and Equal.
func TestEffectKeepsEachFieldInJSON(t *testing.T) {
	for i := range reflect.TypeFor[Effect]().NumField() {
		t.Run(reflect.TypeFor[Effect]().Field(i).Name, func(t *testing.T) {
			sent := effectWithASecret()
			fillAny(t, reflect.ValueOf(&sent).Elem().Field(i))
			require.False(t, sent.Equal(effectWithASecret()), "Equal ignores the field")

			text, err := json.Marshal(sent)
			require.NoError(t, err)
			var received Effect
			require.NoError(t, json.Unmarshal(text, &received))
			require.Equal(t, sent, received)
			require.True(t, received.Equal(sent))
		})
	}
}

func TestEffectReadsTheJSONOfEarlierReleases(t *testing.T) {
	const old = `{"operation":{"attempt":7,"sequence":2},"kind":"DestroyLease","key":{"run":"r","node":"w-0","attempt":7},"lease":"l-1"}`
	want := Effect{Operation: OperationID{Attempt: 7, Sequence: 2}, Kind: DestroyLease, Key: ExternalKey{Run: "r", Node: "w-0", Attempt: 7}, Lease: "l-1"}
	got := effectWithASecret() // a reader of a queue may use one variable for all effects
	got.drainHeld = true
	require.NoError(t, json.Unmarshal([]byte(old), &got))
	require.Equal(t, want, got)

	text, err := json.Marshal(got)
	require.NoError(t, err)
	require.Equal(t, old, string(text))

	require.NoError(t, json.Unmarshal([]byte(`null`), &got))
	require.Error(t, json.Unmarshal([]byte(`{"lease":"l-2","kind":"Explode"}`), &got))
	require.Equal(t, want, got)
}

func TestEffectKeepsItsSpecOutOfLogs(t *testing.T) {
	var log bytes.Buffer
	for _, handler := range []slog.Handler{slog.NewJSONHandler(&log, nil), slog.NewTextHandler(&log, nil)} {
		log.Reset()
		e := effectWithASecret()
		slog.New(handler).Info("submitted", "value", e, "pointer", &e)
		require.Contains(t, log.String(), "w-0")
		require.NotContains(t, log.String(), "hunter2")
	}
}

func TestEffectInARowOfAProgram(t *testing.T) {
	const stored = `{"lease":"m-1","customer":"c-7"}`
	var embedsPointer struct{ *Effect }
	require.ErrorAs(t, json.Unmarshal([]byte(stored), &embedsPointer), new(*json.InvalidUnmarshalError))

	type plain Effect // without the methods
	var row struct {
		plain
		Customer string `json:"customer"`
	}
	require.NoError(t, json.Unmarshal([]byte(stored), &row))
	require.EqualValues(t, "m-1", row.Lease)
	row.plain = plain(effectWithASecret())
	text, err := json.Marshal(row)
	require.NoError(t, err)
	require.Contains(t, string(text), "c-7")
	require.NotContains(t, string(text), "hunter2")
}
