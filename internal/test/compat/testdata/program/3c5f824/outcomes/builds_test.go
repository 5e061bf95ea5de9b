// This file lets a build of this program play stories in a process of its own, and remembers their outcomes.

package outcomes

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"
)

// storyTimeout ends a build that loops without letting virtual time pass. A story takes a few seconds at most.
const storyTimeout = 5 * time.Minute

// TestPlayer is the process of a build. It reads a story from each line of its input, and writes the outcome as JSON
// to file descriptor 3, because the testing package owns the standard output.
func TestPlayer(t *testing.T) {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // some traits earn a warning at each start
	stories, outcomes := bufio.NewScanner(os.Stdin), json.NewEncoder(os.NewFile(3, "outcomes"))
	for stories.Scan() {
		s, err := parseStory(stories.Text())
		must(t, err)
		watchdog := time.AfterFunc(storyTimeout, func() { panic("the story does not end: " + s.String()) })
		must(t, outcomes.Encode(play(t, s, nil)))
		watchdog.Stop()
	}
	must(t, stories.Err())
}

type build struct {
	path     string
	stories  *os.File
	outcomes *json.Decoder
	known    map[string]outcome // by round and story
}

// startBuild starts the program at path, which runs until the end of the test. If cache is not empty,
// that file keeps the outcomes for the next comparison with this build.
func startBuild(t *testing.T, path, cache string) *build {
	input, stories, err := os.Pipe()
	must(t, err)
	defer input.Close()
	outcomes, output, err := os.Pipe()
	must(t, err)
	defer output.Close()

	cmd := exec.Command(path, "-test.run=^TestPlayer$")
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = input, os.Stdout, os.Stderr, []*os.File{output}
	// With one thread and few collections, goroutines run in nearly the same order each time, and stories are cheaper.
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1", "GOGC=800", "GODEBUG=asyncpreemptoff=1")
	must(t, cmd.Start())
	t.Cleanup(func() { must(t, errors.Join(stories.Close(), cmd.Wait(), outcomes.Close())) })

	b := &build{path: path, stories: stories, outcomes: json.NewDecoder(outcomes), known: map[string]outcome{}}
	if cache != "" {
		must(t, b.load(cache))
		t.Cleanup(func() { must(t, b.save(cache)) })
	}
	return b
}

func (b *build) play(s story, r round) (o outcome, err error) {
	key := fmt.Sprint(r, ": ", s)
	if o, ok := b.known[key]; ok {
		return o, nil
	}
	if _, err = fmt.Fprintln(b.stories, s); err == nil {
		err = b.outcomes.Decode(&o)
	}
	if err != nil {
		return nil, fmt.Errorf("%s has ended in the story %q: %w", b.path, s, err)
	}
	if o != nil { // the checkout's builds for two releases share a cache, and only one of them may have gangs
		b.known[key] = o
	}
	return o, nil
}

// playBoth returns a function that plays a story on both builds at once.
func playBoth(t *testing.T, release, checkout *build) func(story, round) (before, after outcome) {
	return func(s story, r round) (before, after outcome) {
		var releaseErr, checkoutErr error
		var both sync.WaitGroup
		both.Go(func() { before, releaseErr = release.play(s, r) })
		both.Go(func() { after, checkoutErr = checkout.play(s, r) })
		both.Wait()
		must(t, errors.Join(releaseErr, checkoutErr))
		return before, after
	}
}

func (b *build) load(cache string) error {
	text, err := os.ReadFile(cache)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return json.Unmarshal(text, &b.known)
}

// save replaces the file in one step, so that checkouts can share it.
func (b *build) save(cache string) error {
	partial, err := os.CreateTemp(filepath.Dir(cache), "partial")
	if err != nil {
		return err
	}
	if err := errors.Join(json.NewEncoder(partial).Encode(b.known), partial.Close()); err != nil {
		return err
	}
	return os.Rename(partial.Name(), cache)
}
