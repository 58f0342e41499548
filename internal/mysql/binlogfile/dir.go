package binlogfile

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

// File is a file of a directory that is a binlog, or is named like one.
type File struct {
	Head

	Name   string // in the directory
	Base   string // the part of Name before Number
	Number uint64 // of the binlog; 0 if Name has none
	// Err is why the file cannot be read, and Head is zero; otherwise nil.
	Err error

	path string
	info fs.FileInfo
}

// numberPatterns has the likeliest first, because a backup tool may add a date and a time to a name.
var numberPatterns = []*regexp.Regexp{
	regexp.MustCompile(`^(.*?(?:bin|log))\.(0\d{5})(?:\D|$)`),
	regexp.MustCompile(`^(.*?)\.(0\d{5})(?:\D|$)`),
	regexp.MustCompile(`^(.*?)\.(\d{6,10})(?:\D|$)`),
}

// SplitName returns the base name and the number of a binlog or of its copy, or 0 if the name has no number.
func SplitName(name string) (base string, number uint64) {
	for _, pattern := range numberPatterns {
		if match := pattern.FindStringSubmatch(name); match != nil {
			number, _ = strconv.ParseUint(match[2], 10, 64) // at most ten digits
			return match[1], number
		}
	}
	return name, 0
}

// List returns the binlogs of a directory by name, without those of its subdirectories. It reads the head of each. A
// file of an earlier result that has not changed is not read again: List returns the same pointer for it.
func List(ctx context.Context, dir string, earlier []*File) ([]*File, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	known := map[string]*File{}
	for _, f := range earlier {
		known[f.Name] = f
	}
	var files []*File
	for _, entry := range entries {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		f := &File{Name: entry.Name(), path: filepath.Join(dir, entry.Name())}
		f.Base, f.Number = SplitName(f.Name)
		f.info, f.Err = os.Stat(f.path)
		switch {
		case f.Err != nil:
		case !f.info.Mode().IsRegular():
			continue
		case known[f.Name].is(f.info):
			f = known[f.Name]
		default:
			f.Err = f.Read(func(r *Reader) error { f.Head = r.Head; return nil })
		}
		if f.Err == nil || errors.Is(f.Err, ErrEncrypted) || f.Number != 0 && !f.isCompanion() {
			files = append(files, f)
		}
	}
	return files, nil
}

// is reports whether f, which may be nil, was read from the file as it is now.
func (f *File) is(now fs.FileInfo) bool {
	return f != nil && !Inaccessible(f.Err) && os.SameFile(f.info, now) && f.info.Size() == now.Size() &&
		f.info.ModTime().Equal(now.ModTime()) && changeTime(f.info) == changeTime(now)
}

// isCompanion reports whether an unreadable file is one that usually lies beside binlogs.
func (f *File) isCompanion() bool {
	kind := strings.TrimRight(filepath.Ext(f.Name), "0123456789")
	return errors.Is(f.Err, ErrRelayLog) || kind == ".sha" || kind == ".md" || kind == ".idx" // MariaDB's GTID index
}

// Inaccessible reports whether an error is the file system's, and so says nothing about the file's contents.
func Inaccessible(err error) bool { return errors.As(err, new(*fs.PathError)) }

// Open reads the head again, and returns the Reader with the function that closes it and the file. It returns an
// *fs.PathError if another binlog has taken the file's place.
func (f *File) Open() (r *Reader, closeBoth func(), err error) {
	file, err := os.Open(f.path)
	if err != nil {
		return nil, nil, err
	}
	if r, err = NewReader(file); err != nil {
		file.Close()
		return nil, nil, err
	}
	closeBoth = func() { r.Close(); file.Close() }
	h := r.Head
	if f.Before != nil && (h.ServerID != f.ServerID || h.Created != f.Created || !h.Before.Equal(f.Before)) {
		closeBoth()
		return nil, nil, &fs.PathError{Op: "open", Path: f.path, Err: errors.New("the file was replaced")}
	}
	return r, closeBoth, nil
}

// Read calls use with the open file.
func (f *File) Read(use func(*Reader) error) error {
	r, closeBoth, err := f.Open()
	if err != nil {
		return err
	}
	defer closeBoth()
	return use(r)
}
