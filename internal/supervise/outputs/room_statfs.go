//go:build linux || darwin || freebsd

package outputs

import "syscall"

func statDisk(dir string) (bytes, inodes supply, err error) {
	var stat syscall.Statfs_t
	for err = syscall.EINTR; err == syscall.EINTR; {
		err = syscall.Statfs(dir, &stat)
	}
	bytes = supply{free: int64(stat.Bavail) * int64(stat.Bsize), total: int64(stat.Blocks) * int64(stat.Bsize)}
	return bytes, supply{free: int64(stat.Ffree), total: int64(stat.Files)}, err
}
