// This file keeps the state out of the repository around it.

package statedir

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// HideFromGit keeps "git add -A" from taking the private key and the store of a state directory. It leaves
// a directory alone that also has files of the user, as with "state: .". A failure is only logged, because a service has
// to start on a full disk too.
func HideFromGit(dir string) {
	entries, err := os.ReadDir(dir)
	if err == nil && !slices.ContainsFunc(entries, isForeign) && !Exists(filepath.Join(dir, Gitignore)) {
		err = Replace(filepath.Join(dir, Gitignore), []byte("*\n"))
	}
	if err != nil {
		slog.Warn("cannot make git ignore a directory that has secrets", "directory", dir, "error", err)
	}
}

// isForeign allows for drafts, and for hidden files such as .DS_Store.
func isForeign(entry os.DirEntry) bool {
	name := entry.Name()
	files := []string{Store, Identity, TryoutStore, Results, Withheld, Redacted, Password, LastRun + ".draft", "."}
	isOurs := slices.ContainsFunc(files, func(prefix string) bool { return strings.HasPrefix(name, prefix) }) ||
		slices.Contains([]string{TryoutDir, LastRun, Socket, Logs, Machines}, name)
	return !isOurs || name == ".git"
}
