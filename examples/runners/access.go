// This file decides who may use the API.

package main

import (
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"strings"
)

// tokenIn returns the token in a file that only this account can read, and makes one if there is none.
func tokenIn(file string) (string, error) {
	secret, err := secretIn(file)
	token := strings.TrimSpace(string(secret))
	if err == nil && token == "" {
		err = fmt.Errorf("%s is empty; delete it to get a new token", file)
	}
	return token, err
}

// secretIn returns the secret in a file, and makes one if there is none. Otherwise it writes
// nothing, so that the service starts on a full disk.
func secretIn(file string) ([]byte, error) {
	if secret, err := os.ReadFile(file); !errors.Is(err, fs.ErrNotExist) {
		return secret, err
	}
	if err := writeWhole(file, rand.Text()+rand.Text(), os.Link); err != nil && !errors.Is(err, fs.ErrExist) { // another process was faster
		return nil, err
	}
	return os.ReadFile(file)
}

// writeWhole writes a file so that no process sees a part of it.
func writeWhole(file, text string, publish func(from, to string) error) error {
	draft := file + "." + rand.Text()
	defer os.Remove(draft)
	if err := os.WriteFile(draft, []byte(text), 0o600); err != nil {
		return err
	}
	return publish(draft, file)
}

// guard requires the token as a bearer token or, for browsers, as the password of any user. A service
// without a token lets nobody in.
func (s *Service) guard(next http.Handler) http.Handler {
	return http.NewCrossOriginProtection().Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, token, basic := r.BasicAuth()
		if !basic {
			token = strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
		}
		if token == "" || subtle.ConstantTimeCompare([]byte(token), []byte(s.token)) == 0 {
			w.Header().Set("WWW-Authenticate", `Basic realm="runners"`)
			http.Error(w, "send the header Authorization: Bearer TOKEN, with $RUNNERS_TOKEN or the token in the file that the log names", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	}))
}

// onlyStatus reveals nothing of an answer but its status code. The reason for a failed health
// check, for example, may name the database and its user.
func onlyStatus(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := statusRecorder{code: http.StatusOK, header: make(http.Header)}
		next.ServeHTTP(&answer, r)
		http.Error(w, strings.ToLower(http.StatusText(answer.code)), answer.code)
	})
}

type statusRecorder struct {
	code   int
	header http.Header
}

func (s *statusRecorder) Header() http.Header            { return s.header }
func (s *statusRecorder) WriteHeader(code int)           { s.code = code }
func (s *statusRecorder) Write(body []byte) (int, error) { return len(body), nil }
