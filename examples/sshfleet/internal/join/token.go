package join

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"path/filepath"
)

// DefaultTokenRef is the join token of a shape that does not name one.
const DefaultTokenRef = "join-token"

// Token returns the join token in the file ref of a directory, by default
// [DefaultTokenRef]. Errors never contain the token.
func Token(dir, ref string) ([]byte, error) {
	ref = cmp.Or(ref, DefaultTokenRef)
	if ref != filepath.Base(ref) || !filepath.IsLocal(ref) || ref == "." {
		return nil, fmt.Errorf("fleet: joinTokenRef %q is not the name of a secret", ref)
	}
	path := filepath.Join(dir, ref)
	info, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("fleet: join token: %w", err)
	}
	if info.Mode().Perm()&0o077 != 0 {
		return nil, fmt.Errorf("fleet: join token: %s is accessible to others; chmod 600 it", path)
	}
	token, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("fleet: join token: %w", err)
	}
	if token = bytes.TrimSpace(token); len(token) == 0 {
		return nil, fmt.Errorf("fleet: join token: %s is empty", path)
	}
	return token, nil
}
