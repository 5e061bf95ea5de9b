// This file fetches programs, and delivers outputs.

package memberscript

import (
	"archive/tar"
	"cmp"
	"fmt"
	"strings"

	"github.com/swactor/provisioning/internal/supervise/scriptmodel"
)

// Programs is what a machine keeps of its programs. Each of their commands has a single word here.
type Programs struct {
	LacksCommand bool     // its BootSpec has none, so it waits for a program
	Ran          []string // the command of each start, or "boot" for that of the BootSpec

	// Each try has one empty file as its outputs. The name of that file has the command, Signature and the number of the start.
	Signature string
	Failures  int // of deliveries, in a row
	// DeliversNoFile leaves that file out, and LinksOutside adds a link to a directory that stays on the machine.
	DeliversNoFile, LinksOutside bool

	Hooks, check Program // the last that it has fetched, and the one whose health check counts
}

// Program is a program that a machine has fetched.
type Program struct{ Digest, Files, Command, Health string }

// Command returns that of the last start.
func (p *Programs) Command() string { return p.Ran[len(p.Ran)-1] }

// PassesOtherThan runs the health check, of which only the broken one fails. A new check takes over once it passes.
func (p *Programs) PassesOtherThan(broken string) bool {
	if p.Hooks.Health != broken {
		p.check = p.Hooks
	}
	return p.check.Health != broken
}

func (s *Script) fetch(digest string) {
	if !s.TakesPrograms || digest == "" || digest == s.Hooks.Digest {
		return
	}
	if text, _ := s.Transfer("program="+digest, ""); text != "" {
		words := scriptmodel.Read(text)
		s.Hooks = Program{digest, words["program_files"], strings.Trim(words["program_command"], "'"), strings.Trim(words["program_health"], "'")}
	}
}

// install chooses the command of a start.
func (s *Script) install() {
	switch {
	case s.HasNewRelease():
		s.Ran = append(s.Ran, s.Hooks.Command)
	case len(s.Ran) > 0:
		s.Ran = append(s.Ran, s.Command())
	default:
		s.Ran = append(s.Ran, "boot")
	}
	if !s.Started {
		s.check = s.Hooks
	}
}

// deliver sends the outputs of a try that has ended.
func (s *Script) deliver() {
	if !s.Unsent || s.Running {
		return
	}
	var stream strings.Builder
	archive, name := tar.NewWriter(&stream), fmt.Sprintf("%s-%s-%d", s.Command(), s.Signature, s.Starts)
	var err error
	if !s.DeliversNoFile {
		err = archive.WriteHeader(&tar.Header{Name: name, Mode: 0o644})
	}
	if s.LinksOutside {
		err = cmp.Or(err, archive.WriteHeader(&tar.Header{Name: "link", Typeflag: tar.TypeSymlink, Linkname: "/disk"}))
	}
	if err = cmp.Or(err, archive.Close()); err != nil {
		panic(fmt.Sprint("memberscript: ", err))
	}
	if answer, serviceIsUp := s.Transfer("outputs="+s.Outputs, stream.String()); answer != "" {
		s.Unsent, s.Failures = false, 0
	} else if serviceIsUp {
		s.Failures++
	}
}
