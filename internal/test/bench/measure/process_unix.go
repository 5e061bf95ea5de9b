//go:build unix

package measure

import (
	"runtime"
	"syscall"
	"time"
)

// CPUTime returns the user and system time of this process, over all threads.
// Benchmarks use it instead of elapsed time, because they run on shared
// machines.
func CPUTime() time.Duration {
	u := usage()
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// PeakRSS returns the maximum resident memory of this process in bytes.
func PeakRSS() int64 {
	peak := int64(usage().Maxrss)
	if runtime.GOOS == "darwin" || runtime.GOOS == "ios" {
		return peak // bytes on these systems, kilobytes on others
	}
	return peak * 1024
}

// Heap returns the size of the live heap in bytes. It collects twice, because
// sync.Pool keeps its content for one collection.
func Heap() int64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func usage() syscall.Rusage {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		panic(err)
	}
	return u
}
