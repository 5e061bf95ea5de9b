// This file takes the requests of a machine to the handler of the service.

package memberstest

import (
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/swactor/provisioning/internal/supervise/form"
)

// A link takes one request at a time, so it can use the same maps for the headers of all.
type link struct {
	boot                       *boot
	formHeader, responseHeader http.Header
}

func newLink(b *boot) link { return link{b, make(http.Header), make(http.Header)} }

// An exchange has the parts of a request and its response, so that they take one allocation.
type exchange struct {
	request             http.Request
	url                 url.URL
	body                body
	bearer, contentType [1]string
	response            response
}

// post returns the status 0 if the service cannot be reached. A nil header is that of a form.
func (l *link) post(to url.URL, text string, header http.Header) (answer string, status int) {
	b, p := l.boot, l.boot.provider
	p.mu.Lock()
	handler, isSilent := p.handler, b.isSilent
	p.mu.Unlock()
	if handler == nil || isSilent || b.power.Err() != nil {
		return "", 0
	}
	e := &exchange{url: to, bearer: [1]string{b.bearer}, contentType: [1]string{form.ContentType}}
	clear(l.responseHeader)
	e.response = response{header: l.responseHeader, status: http.StatusOK}
	e.body.Reset(text)
	if header == nil {
		header = l.formHeader
		clear(header)
		header["Content-Type"] = e.contentType[:]
	}
	header["Authorization"] = e.bearer[:]
	r := http.Request{Method: http.MethodPost, URL: &e.url, Host: to.Host, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: header, Body: &e.body, ContentLength: int64(len(text))}
	e.request = *r.WithContext(b.power)
	handler.ServeHTTP(&e.response, &e.request)
	return e.response.text + string(e.response.rest), e.response.status
}

type body struct{ strings.Reader }

func (*body) Close() error { return nil }

// response keeps a first string as it is, because that is usually the whole answer.
type response struct {
	text   string
	rest   []byte
	header http.Header
	status int
}

var _ io.StringWriter = (*response)(nil)

func (r *response) Header() http.Header    { return r.header }
func (r *response) WriteHeader(status int) { r.status = status }

func (r *response) Write(data []byte) (int, error) {
	r.rest = append(r.rest, data...)
	return len(data), nil
}

func (r *response) WriteString(text string) (int, error) {
	if r.text == "" && r.rest == nil {
		r.text = text
	} else {
		r.rest = append(r.rest, text...)
	}
	return len(text), nil
}
