// This file has the notes about commands that would fail on a machine: for their shell, or for a file that they run.

package config

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/swactor/provisioning/cmd/provisiond/internal/shelltext"
	"github.com/swactor/provisioning/members"
)

// shellAndText returns "" unless a command is a shell with its script. One behind "docker run" or "ssh" runs elsewhere.
func (w words) shellAndText() (shell, text string) {
	if i := w.script(); i >= 0 && slices.Contains(shells, path.Base(w[0])) {
		return path.Base(w[0]), w[i]
	}
	return "", ""
}

func (w words) calls() []shelltext.Call {
	if _, text := w.shellAndText(); text != "" || len(w) == 0 {
		return shelltext.Calls(text)
	}
	return []shelltext.Call{shelltext.Call(w)}
}

func (w *warner) shellOfTexts(g *Group) {
	for _, name := range slices.Sorted(maps.Keys(g.commands)) {
		key, command := g.Key+"."+name, *g.commands[name]
		shell, text := command.shellAndText()
		if line := shelltext.ErrorLine(text); line > 0 {
			w.note(key, "seems to have a syntax error in line %d of its script; check its quotes and brackets", line)
		}
		if feature := shelltext.Bashism(text); feature != "" && shell == "sh" {
			w.note(key, `has bash's %s, which sh may refuse or read differently; add "shell: bash" to the group, or name bash if the command is a list`, feature)
		}
		if lacksCondaHook(command.calls()) {
			w.note(key, `has "conda activate", which fails in a shell that has not loaded conda; put eval "$(conda shell.posix hook)" before it`)
		}
	}
}

func lacksCondaHook(calls []shelltext.Call) bool {
	i := slices.IndexFunc(calls, func(c shelltext.Call) bool { return c[0] == "conda" && slices.Index(c, "activate") == 1 })
	return i >= 0 && !runsAny(calls[:i], "eval", "source", ".")
}

func runsAny(calls []shelltext.Call, programs ...string) bool {
	return slices.ContainsFunc(calls, func(c shelltext.Call) bool { return slices.Contains(programs, c[0]) })
}

// filesToRun has at most one note for each command, and none beside a warning.
func (w *warner) filesToRun(s shipment) {
	for _, name := range slices.Sorted(maps.Keys(s.commands)) {
		key := s.Key + "." + name
		var earlier []shelltext.Call
		if name != "setup" {
			earlier = s.commands["setup"].calls()
		}
		isWarned := slices.ContainsFunc(w.found, func(f Fault) bool { return f.Key == key })
		if problem := s.firstObstacle(s.commands[name].calls(), earlier); problem != "" && !isWarned {
			w.note(key, "%s", problem)
		}
	}
}

// launch is the start of a file in the directory of a group.
type launch struct {
	name        string
	interpreter string           // or "" if the file is run as a program
	earlier     []shelltext.Call // may have created or changed it
}

func (s shipment) firstObstacle(calls, earlier []shelltext.Call) string {
	isInFiles := s.Membership() != members.Quorum
	for _, call := range calls {
		var launches []launch
		if strings.Contains(call[0], "/") {
			launches = append(launches, launch{call[0], "", earlier})
		}
		if script := call.Script(); path.Ext(script) != "" { // node finds server.js for "server"
			launches = append(launches, launch{script, path.Base(call[0]), earlier})
		}
		for _, l := range launches {
			name, isAnchored := strings.CutPrefix(l.name, "$SWACTOR_FILES/")
			isKnown := filepath.IsLocal(name) && !strings.Contains(name, "$")
			if l.name = path.Clean(name); isKnown && (isAnchored || isInFiles) {
				if problem := s.obstacle(l); problem != "" {
					return fmt.Sprintf("runs %.60q, which %s", l.name, problem)
				}
			}
		}
		earlier, isInFiles = append(earlier, call), isInFiles && call[0] != "cd" && call[0] != "pushd"
	}
	return ""
}

// obstacle says why a file cannot start, with the remedy, or returns "".
func (s shipment) obstacle(l launch) string {
	name := s.resolve(l.name)
	mode, onDisk := s.modes[name], filepath.Join(s.Program.Dir, name)
	reason, isLeftOut := s.omissions.Why(name)
	switch {
	case name == ".", !s.has(name) && l.mayBeBuilt():
	case isLeftOut:
		return fmt.Sprintf(`is left out of the files (%v); take it back with "!NAME" in ignore, or replace a link with a copy`, reason)
	case !s.has(name):
		return "is not among the files; correct the name, or create it in setup"
	case mode&fs.ModeType != 0:
	case l.interpreter == "" && mode&0o111 == 0 && !runsAny(l.earlier, "chmod"):
		return "is not executable; use chmod +x"
	case isWindowsScript(onDisk):
		return "has the line ends of Windows, and a shell takes those for part of each line; save it with LF"
	default:
		text, err := readAtMost(onDisk, MaxSize)
		isForSh := l.interpreter == "sh" || l.interpreter == "" && strings.HasPrefix(string(text), "#!/bin/sh")
		if err != nil || !isForSh { // the packer has just read it
			break
		}
		if feature := shelltext.Bashism(string(text)); feature != "" {
			return fmt.Sprintf("has bash's %s, but is read by sh; run it with bash", feature)
		}
	}
	return ""
}

// resolve follows the links that are shipped.
func (s shipment) resolve(name string) string {
	root, errRoot := filepath.EvalSymlinks(s.Program.Dir)
	target, errTarget := filepath.EvalSymlinks(filepath.Join(root, name))
	within, isWithin := strings.CutPrefix(target, root+string(filepath.Separator))
	if _, isLeftOut := s.omissions.Why(name); isLeftOut || !isWithin || errors.Join(errRoot, errTarget) != nil {
		return name
	}
	return filepath.ToSlash(within)
}

// mayBeBuilt reports whether an earlier command may create the file, as with .venv/bin/python or dist/main.js. A script
// for sh or Python is rarely built, so that has to be mentioned, as in "git clone URL/app" before "python app/train.py".
func (l launch) mayBeBuilt() bool {
	top, _, _ := strings.Cut(l.name, "/")
	isSource := slices.Contains([]string{".sh", ".py"}, path.Ext(l.name))
	return slices.ContainsFunc(l.earlier, func(c shelltext.Call) bool { return !isSource || strings.Contains(strings.Join(c, " "), top) })
}
