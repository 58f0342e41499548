package binlogfile

import (
	"io/fs"
	"syscall"
)

// changeTime returns when a file was last changed. Unlike the modification time, a copy cannot preserve it.
func changeTime(info fs.FileInfo) (nanos int64) {
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		return stat.Ctim.Nano()
	}
	return 0
}
