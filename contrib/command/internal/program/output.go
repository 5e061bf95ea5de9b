// This file limits what is kept of the output, and makes messages from it.

package program

import (
	"errors"
	"os"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// head keeps the output up to a limit.
type head struct {
	limit    int
	overflow func() error // ends the program

	text       []byte
	overflowed bool
}

func (h *head) Write(p []byte) (int, error) {
	if len(p) > h.limit-len(h.text) {
		h.overflowed = true
		return 0, errors.Join(errors.New("too much output"), h.overflow())
	}
	h.text = append(h.text, p...)
	return len(p), nil
}

// maxTail is how much of stderr is kept, and maxMessage how much of it goes into an error.
const maxTail, maxMessage = 64 << 10, 600

// tail keeps the end of the output, where tools print their error.
type tail struct {
	text []byte
	cut  bool
}

func (t *tail) Write(p []byte) (int, error) {
	t.text = append(t.text, p...)
	if extra := len(t.text) - maxTail; extra > 0 {
		t.text, t.cut = t.text[extra:], true
	}
	return len(p), nil
}

// String leaves out a word that was cut, because a part of a secret would not be recognized.
func (t *tail) String() string {
	if t.cut {
		return strings.TrimLeftFunc(string(t.text), func(r rune) bool { return !unicode.IsSpace(r) })
	}
	return string(t.text)
}

var (
	longWord   = regexp.MustCompile(`[\w+/.-]{20,}`)
	base64Text = regexp.MustCompile(`[A-Za-z0-9+/]{64,}=*`)
	secretName = regexp.MustCompile(`(?i)token|secret|key|password`)
)

// minSecret keeps a value such as "1" or "true" from being removed everywhere.
const minSecret = 8

// message returns the end of a text as one line without secrets, for an error.
func (p Program) message(text, userData string) string {
	text = strings.Join(strings.FieldsFunc(p.hide(text, userData), func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) }), " ")
	return strings.ToValidUTF8(text[max(0, len(text)-maxMessage):], "")
}

// hide removes the secrets from a text. Errors are logged, stored and shown on the status
// page, and tools repeat their arguments in theirs. So it removes the Secrets, the
// long words of the user data, which include the host key, long runs of base64, which may be
// the encoded user data, and the values of variables with names such as API_TOKEN.
func (p Program) hide(text, userData string) string {
	const hidden = "..."
	secrets := slices.Concat(longWord.FindAllString(userData, -1), p.Secrets)
	for _, variable := range slices.Concat(os.Environ(), p.Env) {
		if name, value, _ := strings.Cut(variable, "="); secretName.MatchString(name) && len(value) >= minSecret {
			secrets = append(secrets, value)
		}
	}
	slices.SortFunc(secrets, func(a, b string) int { return len(b) - len(a) }) // one may contain another
	for _, secret := range secrets {
		text = strings.ReplaceAll(text, secret, hidden)
	}
	return base64Text.ReplaceAllString(text, hidden)
}
