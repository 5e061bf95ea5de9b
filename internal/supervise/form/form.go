// Package form reads the forms that machines post. It agrees with [url.ParseQuery], but builds no map, because that would be
// the largest cost of a report.
package form

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
)

// ContentType is that of a form.
const ContentType = "application/x-www-form-urlencoded"

// Form has the fields in the order in which they were sent. A look-up is linear, so limit the size of the text.
type Form []Field

// Field is a name with one of its values.
type Field struct{ Name, Value string }

// usualFields is enough for a routine report.
const usualFields = 20

// Read parses a body. It is small enough to be inlined, so the fields stay on the stack of the caller.
func Read(body io.Reader) (Form, error) { return read(make(Form, 0, usualFields), body) }

// Posted is like Read for the body of a request, and has the fields that ParseForm would put into its PostForm.
func Posted(r *http.Request) (Form, error) { return posted(make(Form, 0, usualFields), r) }

// posted leaves all but the usual request to ParseForm. For example, a user's handler may have read the body already.
func posted(f Form, r *http.Request) (Form, error) {
	if r.PostForm == nil && r.Header.Get("Content-Type") == ContentType {
		return read(f, r.Body)
	}
	r.Form = url.Values{} // Otherwise ParseForm would also read the query.
	err := r.ParseForm()
	return Of(r.PostForm), err
}

// Of returns a form that has been parsed already.
func Of(values url.Values) (f Form) {
	for name, all := range values {
		for _, value := range all {
			f = append(f, Field{name, value})
		}
	}
	return f
}

var buffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

func read(f Form, body io.Reader) (Form, error) {
	buffer := buffers.Get().(*bytes.Buffer)
	defer buffers.Put(buffer)
	buffer.Reset()
	if _, err := buffer.ReadFrom(body); err != nil {
		return nil, err
	}
	text := buffer.String()
	if strings.Contains(text, ";") {
		return nil, errors.New("invalid semicolon separator in query")
	}
	hasEscapes := strings.Contains(text, "%") || strings.Contains(text, "+")
	for text != "" {
		var pair string
		pair, text = cut(text, '&')
		if pair == "" {
			continue
		}
		name, value := cut(pair, '=')
		if hasEscapes {
			var err error
			name, err = url.QueryUnescape(name)
			if err != nil {
				return nil, err
			}
			value, err = url.QueryUnescape(value)
			if err != nil {
				return nil, err
			}
		}
		f = append(f, Field{name, value})
	}
	return f, nil
}

func cut(text string, separator byte) (before, after string) {
	if i := strings.IndexByte(text, separator); i >= 0 {
		return text[:i], text[i+1:]
	}
	return text, ""
}

// Get returns the first value of a field, or "".
func (f Form) Get(name string) string {
	value, _ := f.lookUp(name)
	return value
}

// Has reports whether a field was sent, even without a value.
func (f Form) Has(name string) bool {
	_, has := f.lookUp(name)
	return has
}

func (f Form) lookUp(name string) (value string, has bool) {
	for i := range f {
		if f[i].Name == name {
			return f[i].Value, true
		}
	}
	return "", false
}

// Number returns a value as a decimal number of at most so many bits. It returns 0 if the value is empty or anything else.
func Number(value string, bits int) uint64 {
	if value != "" { // The error of ParseUint is costly.
		if n, err := strconv.ParseUint(value, 10, bits); err == nil {
			return n
		}
	}
	return 0
}
