// This file merges the user data of a service with the seed.

package sshboot

import (
	"compress/gzip"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/swactor/provisioning"
)

// mergeType makes cloud-init join the lists and maps of two cloud-configs. By default
// the later one replaces them.
const mergeType = "list(append)+dict(recurse_array,no_replace)+str()"

// baseMergeType is that of a cloud-config whose lists go before those of the earlier ones.
const baseMergeType = "list(prepend)+dict(recurse_array,no_replace)+str()"

// The beginnings of the formats that cloud-init reads.
var (
	textFormat = regexp.MustCompile(`^(?i:#!|#cloud-config|#cloud-boothook|#include|#part-handler|## template: ?jinja)`)
	mimeFormat = regexp.MustCompile(`^(?i:content-type|mime-version):`)
	hasLists   = regexp.MustCompile(`^(?i:#cloud-config|## template: ?jinja)`)
)

// emptySeedKey matches a key of the seed that has no entries, or only those of a template, which
// may render none. cloud-init keeps such a null, and drops all that is merged into it.
var emptySeedKey = regexp.MustCompile(`(?m)^["']?ssh_(authorized_)?keys["']? *:(\s|#.*$)*(\z|^[^\s#-]|null|Null|NULL|~|\{[%{])`)

// seedKeys goes before such a part. Its values come first, so the null is ignored instead.
const seedKeys = "#cloud-config\nssh_authorized_keys: []\nssh_keys: {}\n"

// UserData returns user data for cloud-init that has the given parts and then
// [Secret.CloudConfig]. A part is a cloud-config, a script that begins with "#!", or has
// another of cloud-init's formats. Empty parts are left out, compressed ones are
// unpacked, and MIME messages come first. A nil Secret adds no seed.
//
// Lists of the cloud-configs, such as runcmd and ssh_authorized_keys, are joined. Of two
// other values the first one holds, so do not set an Ed25519 host key, and set
// disable_root only if the shape has an SSHUser. In a MIME message of your own, leave
// ssh_authorized_keys out if it has no entries, because it would drop the key of the seed.
//
// Without parts the result is CloudConfig. A single part that has the host key of the
// attempt is a seed already, and is returned as it is. Equal arguments give equal
// results (B2). The error is [ErrConfig] if cloud-init would ignore a part.
func (s Secret) UserData(key provisioning.ExternalKey, parts ...string) (string, error) {
	return s.UserDataOver(key, nil, "", parts...)
}

// UserDataOver is [Secret.UserData] for a provider that has a base for all machines, and
// parts of a single machine's own. The parts are own, base and rest, in this order, so the
// values of own hold. But the lists of base come first: its runcmd runs before that of own,
// and of two write_files for one path, that of own wins.
func (s Secret) UserDataOver(key provisioning.ExternalKey, own []string, base string, rest ...string) (string, error) {
	parts := slices.Concat(own, []string{base}, rest)
	var given, messages, texts []string
	var prepended string
	for i, part := range parts {
		if strings.TrimSpace(part) == "" {
			continue
		}
		given = append(given, part)
		text, err := unzip(part)
		if err != nil {
			return "", fmt.Errorf("%w: user data: %w", ErrConfig, err)
		}
		text = strings.TrimLeft(text, "\ufeff \t\r\n")
		if i == len(own) && slices.ContainsFunc(texts, hasLists.MatchString) {
			prepended = text
		}
		if mimeFormat.MatchString(text) {
			messages = append(messages, text)
		} else {
			texts = append(texts, text)
		}
	}
	if s != nil && slices.ContainsFunc(texts, func(text string) bool { return emptySeedKey.MatchString(text) && !s.isSeed(key, text) }) {
		texts = slices.Insert(texts, 0, seedKeys)
	}
	parts = slices.Concat(messages, texts) // the parts of a message may lack mergeType, and replace earlier ones
	switch {
	case s == nil && len(parts) == 0:
		return "", nil
	case len(parts) == 0:
		return s.CloudConfig(key), nil
	case len(parts) == 1 && s.isSeed(key, parts[0]):
		return given[0], nil
	}
	parts = withLinkHook(parts)
	if s != nil {
		parts = append(parts, s.CloudConfig(key))
	}
	boundary := fmt.Sprintf("%.12x", sha256.Sum256([]byte(strings.Join(parts, "")))) // occurs in no part
	var b strings.Builder
	fmt.Fprintf(&b, "Content-Type: multipart/mixed; boundary=%q\nMIME-Version: 1.0\n", boundary)
	for _, part := range parts {
		entity, err := mimeEntity(part, part == prepended)
		if err != nil {
			return "", err
		}
		fmt.Fprintf(&b, "\n--%s\n%s", boundary, entity)
	}
	fmt.Fprintf(&b, "\n--%s--\n", boundary)
	return b.String(), nil
}

// unzip decompresses a part if it has gzip's header. cloud-init would do that too, but
// would drop mergeType.
func unzip(part string) (string, error) {
	if !strings.HasPrefix(part, "\x1f\x8b") {
		return part, nil
	}
	reader, err := gzip.NewReader(strings.NewReader(part))
	if err != nil {
		return "", err
	}
	text, err := io.ReadAll(reader)
	return string(text), err
}

// isSeed reports whether a text has the host key of an attempt, however it is indented.
func (s Secret) isSeed(key provisioning.ExternalKey, text string) bool {
	return !slices.ContainsFunc(strings.Fields(s.HostKeyFile(key)), func(line string) bool { return !strings.Contains(text, line) })
}

// mimeEntity returns a part of user data with its headers.
func mimeEntity(part string, isBase bool) (string, error) {
	const contentType = "text/plain; charset=utf-8" // cloud-init tells the format by the first line
	switch {
	case mimeFormat.MatchString(part):
		return part, nil
	case !textFormat.MatchString(part):
		return "", fmt.Errorf(`%w: user data must begin with "#cloud-config", "#!" or another header that cloud-init knows`, ErrConfig)
	}
	merge := mergeType
	if isBase {
		merge = baseMergeType
	}
	headers := "Content-Type: " + contentType + "\nMerge-Type: " + merge + "\n"
	if strings.ContainsFunc(part, func(r rune) bool { return r > unicode.MaxASCII }) { // Python's MIME parser would garble it
		return headers + "Content-Transfer-Encoding: base64\n\n" + base64.StdEncoding.EncodeToString([]byte(part)), nil
	}
	return headers + "\n" + part, nil
}
