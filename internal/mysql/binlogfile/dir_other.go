//go:build !linux

package binlogfile

import "io/fs"

func changeTime(fs.FileInfo) (nanos int64) { return 0 }
