package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestAStepThatTimesOutEndsItsRecipe(t *testing.T) {
	root := t.TempDir()
	recipe := "slow:\n\t@for i in $$(seq 30); do sleep 1; done; echo finished\n"
	if err := os.WriteFile(filepath.Join(root, "Makefile"), []byte(recipe), 0o600); err != nil {
		t.Fatal(err)
	}
	slow := target("slow", "slow")
	slow.timeout = time.Second - time.Minute // goTest adds a minute

	var output strings.Builder
	if err := goTest(&output, root, slow, 1); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got the error %v, want a timeout", err)
	}
	if strings.Contains(output.String(), "finished") {
		t.Error("the recipe ran to its end")
	}
}
