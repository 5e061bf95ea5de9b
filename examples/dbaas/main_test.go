package main

import (
	"cmp"
	"errors"
	"flag"
	"log"
	"log/slog"
	"os"
	"testing"
)

// asService makes the test binary run the service, so that a test can kill it.
const asService = "DBAAS_TEST_RUNS_MAIN"

var full = flag.Bool("verify", false, "run the full forms of the tests, which take minutes")

func TestMain(m *testing.M) {
	if os.Getenv(asService) != "" {
		main()
		return
	}
	// The same few draws each time, unless the command line asks for others.
	if err := errors.Join(flag.Set("rapid.seed", cmp.Or(os.Getenv("RAPID_SEED"), "1")), flag.Set("rapid.checks", "10")); err != nil {
		log.Fatal(err)
	}
	slog.SetDefault(slog.New(slog.DiscardHandler))
	os.Exit(m.Run())
}
