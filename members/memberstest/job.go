// This file runs a command as a call of Exec, and gives it its environment.

package memberstest

import (
	"context"
	"maps"
	"strconv"
	"sync/atomic"
	"time"
)

const statusKilled = 137

// job is a call of Exec. It ends with the life of its process: when Exec returns, or when it or its script is killed.
type job struct {
	process    Process
	ctx        context.Context    // of Exec
	terminate  context.CancelFunc // nil for a hook, which gets no SIGTERM
	endLife    context.CancelFunc
	ended      chan<- struct{} // see script.ended
	exitStatus atomic.Int64
}

func (s *script) newJob(args []string, env map[string]string) *job {
	j := &job{process: Process{Key: s.key, Spec: s.spec, Args: args, Env: env, disk: &s.disk}, ended: s.ended}
	j.process.life, j.endLife = context.WithCancel(s.life)
	j.ctx = j.process.life
	j.exitStatus.Store(statusKilled)
	return j
}

// launch runs the command or its setup in the background.
func (s *script) launch(args []string, env map[string]string) *job {
	j := s.newJob(args, env)
	j.ctx, j.terminate = context.WithCancel(j.ctx)
	s.execute(j)
	return j
}

func (s *script) execute(j *job) { s.provider.running.Go(func() { j.run(s.provider.config.Exec) }) }

func (j *job) run(exec func(context.Context, *Process) int) {
	defer j.kill()
	if status := exec(j.ctx, &j.process); !j.hasEnded() {
		j.exitStatus.Store(int64(status))
	}
}

func (j *job) done() <-chan struct{} { return j.process.life.Done() }

// await returns when the job has ended, or after d.
func (j *job) await(d time.Duration) {
	select {
	case <-j.done():
	case <-time.After(d):
	}
}

// hasEnded accepts nil.
func (j *job) hasEnded() bool { return j != nil && j.process.life.Err() != nil }

// status is valid once the job has ended.
func (j *job) status() int { return int(j.exitStatus.Load()) }

func (j *job) kill() {
	if j.hasEnded() {
		return
	}
	j.endLife()
	select {
	case j.ended <- struct{}{}:
	default:
	}
}

func (j *job) killAfter(d time.Duration) { time.AfterFunc(d, j.kill) }

// drop kills a job, if there is one.
func drop(j **job) {
	if *j != nil {
		(*j).kill()
		*j = nil
	}
}

// setting is all that can make two environments on a machine differ.
type setting struct {
	program                        *program
	dir, host                      string
	hasOutputs                     bool
	own, needed, founding, secrets string
}

// environment returns the variables of a program whose files are in dir. Do not modify the result, because each health check gets
// the same map until something changes.
func (s *script) environment(of *program, dir string) map[string]string {
	at := setting{program: of, dir: dir, host: s.host, hasOutputs: s.Outputs != "" || s.HasRule("watched-outputs"),
		own: s.Own, needed: s.Needed, founding: s.Told["founding"], secrets: s.secrets}
	if at != s.lastSetting {
		s.lastSetting = at
		s.lastEnv = s.environmentAt(at)
	}
	return s.lastEnv
}

func (m *machine) environmentAt(at setting) map[string]string {
	env := make(map[string]string, 16)
	set := func(isSet bool, name, value string) {
		if isSet {
			env[name] = value
		}
	}
	env["PHONEHOME"], env["PHONEHOME_URL"] = homeDir, m.provider.config.Home.URL
	env["SWACTOR_RUN"], env["SWACTOR_NODE"] = string(m.key.Run), string(m.key.Node)
	env["SWACTOR_ATTEMPT"], env["SWACTOR_INDEX"] = strconv.FormatUint(uint64(m.key.Attempt), 10), strconv.Itoa(m.spec.Index)
	set(at.host != "", "SWACTOR_HOST", at.host)
	env["PYTHONUNBUFFERED"] = "1"
	set(at.program.digest != "", "SWACTOR_FILES", at.dir)
	set(at.hasOutputs, "SWACTOR_OUTPUTS", outputsDir)
	maps.Copy(env, m.spec.Boot.Env)
	assign(env, at.program.env+" "+at.own+" "+at.needed+" SWACTOR_FOUNDING="+at.founding+" "+at.secrets)
	return env
}
