// This file reads and invents traces.

package capacity

import (
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// trace says how many spot machines each pool has at each step.
type trace struct {
	name  string
	step  time.Duration
	count int // desired nodes
	pools [][]int
}

func (t *trace) length() time.Duration { return time.Duration(len(t.pools[0])) * t.step }

// readTrace reads a .txt file with these lines, and one pool for each zone:
//
//	step 300            seconds per sample
//	count 4             desired nodes
//	scale 1             a factor for the samples
//	pool NAME 4x12 0x3  4 machines for 12 samples, then none for 3
func readTrace(path string) *trace {
	text, err := os.ReadFile(path)
	check(err)
	t, scale := &trace{name: strings.TrimSuffix(filepath.Base(path), ".txt")}, 1
	for line := range strings.Lines(string(text)) {
		words := strings.Fields(line)
		if len(words) < 2 {
			continue
		}
		switch words[0] {
		case "step":
			t.step = time.Duration(number(words[1])) * time.Second
		case "count":
			t.count = number(words[1])
		case "scale":
			scale = number(words[1])
		case "pool":
			var pool []int
			for _, run := range words[2:] {
				value, steps, _ := strings.Cut(run, "x")
				for range number(steps) {
					pool = append(pool, scale*number(value))
				}
			}
			t.pools = append(t.pools, pool)
		}
	}
	return t
}

// madeTrace invents a week of three pools. As in real ones, most spells are short and a
// few are very long, and a pool is usually either full or empty.
func madeTrace(seed int) *trace {
	const steps = 7 * 24 * 12
	t := &trace{name: fmt.Sprint("made:", seed), step: 5 * time.Minute, count: 8}
	random := rand.New(rand.NewPCG(uint64(seed), 0))
	for range 3 {
		var pool []int
		for open := true; len(pool) < steps; open = !open {
			machines := 0
			if open {
				machines = min(t.count, 1+random.IntN(4*t.count))
			}
			for range 1 + int(6*math.Exp(1.7*random.NormFloat64())) {
				pool = append(pool, machines)
			}
		}
		t.pools = append(t.pools, pool[:steps])
	}
	return t
}

func number(text string) int {
	n, err := strconv.Atoi(text)
	check(err)
	return n
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
