package main

import (
	"bytes"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/sim/scenario"
)

// writeScenario writes a scenario that repeats the journal up to its last
// complete pass. It runs the scenario before it writes it. It never overwrites
// a file.
func writeScenario(name, journalName string, journal []byte, report provisioning.ReplayReport, out io.Writer) error {
	if !strings.HasSuffix(name, ".scn") {
		return fmt.Errorf("%s: the name of a scenario must end in .scn", name)
	}
	if report.Difference != nil {
		return fmt.Errorf("this version of the library decides differently from line %d on, so a scenario would not repeat the journal", report.Lines+1)
	}
	kept := wholePasses(journal, report.Lines)
	text, err := scenario.FromJournal("Repeats "+filepath.Base(journalName)+".", kept)
	if err != nil {
		return err
	}
	if err := writeNew(name, []byte(text)); err != nil {
		return err
	}
	fmt.Fprintf(out, "wrote %s: %d lines from %d of %d lines of the journal; it passes\n", name, strings.Count(text, "\n"),
		bytes.Count(kept, []byte("\n")), bytes.Count(journal, []byte("\n")))
	return nil
}
