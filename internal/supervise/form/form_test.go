package form

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"
)

func FuzzRead(f *testing.F) {
	for _, text := range []string{"", "a=1&b=2", "a=1&a=2", "a&=b&&c=", "a=b=c", "a+b=c+d", "%61=%26%3B&a=2", "a=%", "%zz=1", "a=1;b=2",
		strings.Repeat("a=1&", 2*usualFields) + "b=2"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		text = text[:min(len(text), 4<<10)]
		want, wantErr := url.ParseQuery(text)
		got, err := Read(iotest.OneByteReader(strings.NewReader(text)))
		require.Equal(t, wantErr != nil, err != nil, "%v and %v", wantErr, err)
		if err != nil {
			return
		}
		for _, form := range []Form{got, Of(want)} {
			all := make(url.Values)
			for _, field := range form {
				all.Add(field.Name, field.Value)
			}
			require.Equal(t, want, all)
			for name := range want {
				require.True(t, form.Has(name))
				require.Equal(t, want.Get(name), form.Get(name))
				require.Equal(t, want.Has(name+"x"), form.Has(name+"x"))
			}
		}
	})
}

func TestPostedAgreesWithParseForm(t *testing.T) {
	for contentType, want := range map[string]string{ContentType: "1", ContentType + "; charset=utf-8": "1", "text/plain": "", "": ""} {
		for _, isParsed := range []bool{false, true} {
			r := httptest.NewRequest(http.MethodPost, "/?a=2", strings.NewReader("a=1"))
			r.Header.Set("Content-Type", contentType)
			if isParsed {
				require.NoError(t, r.ParseForm())
			}
			got, err := Posted(r)
			require.NoError(t, err)
			require.Equal(t, want, got.Get("a"), "%q, parsed: %v", contentType, isParsed)
		}
	}
}

func TestNumber(t *testing.T) {
	for value, want := range map[string]uint64{"255": 255, "256": 0, "-1": 0, "x": 0, "": 0} {
		require.Equal(t, want, Number(value, 8), value)
	}
}

func TestABodyThatIsCutOffIsNoForm(t *testing.T) {
	_, err := Read(io.MultiReader(strings.NewReader("a=1"), iotest.ErrReader(io.ErrUnexpectedEOF)))
	require.ErrorIs(t, err, io.ErrUnexpectedEOF)

	next, err := Read(strings.NewReader("b=2"))
	require.NoError(t, err)
	require.Equal(t, Form{{"b", "2"}}, next)
}
