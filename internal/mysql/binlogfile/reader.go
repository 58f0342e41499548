// Package binlogfile reads copies of MySQL's and MariaDB's binlog files, as backups and mysqlbinlog --raw leave them:
// plain, or compressed with gzip or zstd. It frames events, and leaves their contents and checksums to the caller.
package binlogfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/mysqlsession"
)

const (
	magic          = "\xfebin"
	encryptedMagic = "\xfdbin" // MySQL's; MariaDB has a START_ENCRYPTION event instead

	bufferSize = 64 << 10
	// maxWhole is the size of the largest event that is held in memory. Only a list of GTIDs can approach it.
	maxWhole = 4 << 20
	// maxWindow bounds the memory of zstd. Levels up to 19 need 8 MiB.
	maxWindow = 32 << 20
)

// The text of each error of this package follows a file's name. An *fs.PathError is an error of the file system.
var (
	ErrNotBinlog = errors.New("is not a binlog, plain or compressed with gzip or zstd")
	ErrRelayLog  = errors.New("is a relay log")
	ErrEncrypted = errors.New("is encrypted (mysqlbinlog --read-from-remote-server --raw makes a readable copy)")
	ErrCutOff    = errors.New("is cut off")
	ErrDamaged   = errors.New("is damaged")

	errWindow = fmt.Errorf("needs a zstd window of more than %d MiB (decompress it)", maxWindow>>20)
)

// decoders lets one file use the window of another, which is megabytes even if only its head is read.
var decoders = sync.Pool{New: func() any {
	z, _ := zstd.NewReader(nil, // fails only for an invalid option
		zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(maxWindow))
	return z
}}

// Head is what the first events of a file say.
type Head struct {
	ServerID uint32 // of the server that wrote the file
	Created  uint32 // seconds since 1970
	MariaDB  bool
	Before   *gtid.Set // the transactions of that server's earlier files
}

// End is the event with which a server closed a file.
type End struct {
	Time uint32 // seconds since 1970
	Next string // the file that follows a rotation; empty after a shutdown
}

// Reader returns the events of one file. It leaves out the closing ROTATE or STOP, and what a server sends only to
// replicas. It is not safe for concurrent use.
type Reader struct {
	Head Head
	// End is set once Next has returned io.EOF.
	End End

	in      *bufio.Reader
	release func()
	offset  int64  // bytes read, after decompression
	logPos  uint32 // where the last event ended in the server's file; 0 if it does not say
	crc     bool
	closed  bool // End was read

	head   [][]byte // events of the head that Next has yet to return
	held   []byte   // unread bytes of the current event that are in memory
	left   int64    // its unread bytes that are still in the file
	header [event.HeaderSize]byte
}

// NewReader reads the head of a file. Its memory use is bounded, whatever the file holds. The caller calls Close.
func NewReader(file io.Reader) (*Reader, error) {
	r := &Reader{in: bufio.NewReaderSize(file, bufferSize), release: func() {}}
	err := r.decompress()
	if err == nil {
		err = r.readHead()
	}
	if err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

// Close frees the decompressor. It does not close the file.
func (r *Reader) Close() { r.release() }

func (r *Reader) decompress() error {
	const gzipMagic, zstdMagic, zstdSkippable = "\x1f\x8b", "\x28\xb5\x2f\xfd", "\x2a\x4d\x18" // pzstd starts with that
	start, err := r.in.Peek(len(magic))
	switch {
	case err != nil:
		return r.failed(err)
	case string(start[:2]) == gzipMagic:
		z, err := gzip.NewReader(r.in)
		if err != nil {
			return r.failed(err)
		}
		r.in = bufio.NewReaderSize(z, bufferSize)
	case string(start) == zstdMagic, string(start[1:]) == zstdSkippable:
		z := decoders.Get().(*zstd.Decoder)
		if err := z.Reset(r.in); err != nil {
			return r.failed(err)
		}
		r.in = bufio.NewReaderSize(z, bufferSize)
		r.release = sync.OnceFunc(func() {
			_ = z.Reset(nil) // lets go of the file
			decoders.Put(z)
		})
	}
	return nil
}

func (r *Reader) readHead() error {
	var start [len(magic)]byte
	switch err := r.fill(start[:]); {
	case err != nil:
		return err
	case string(start[:]) == encryptedMagic:
		return ErrEncrypted
	case string(start[:]) != magic:
		return ErrNotBinlog
	}
	if err := r.readFormat(); err != nil {
		return err
	}
	for {
		h, err := r.readHeader()
		switch {
		case err != nil:
			return err
		case h.Type == event.TypeStartEncryption && h.Flags&event.FlagIgnorable == 0: // the flag marks a decrypted copy
			return ErrEncrypted
		case h.Type == event.TypeStartEncryption:
			if _, _, err := r.readWhole(h); err != nil {
				return err
			}
			continue
		case h.Type != event.TypePreviousGTIDs && h.Type != event.TypeMariaDBGTIDList:
			return errors.New("lacks its first events (copy it without --start-position)")
		}
		whole, body, err := r.readWhole(h)
		if err != nil {
			return err
		}
		r.head = append(r.head, whole)
		if r.Head.MariaDB {
			r.Head.Before, err = parseGTIDList(body)
		} else {
			r.Head.Before, err = event.ParsePreviousGTIDs(body)
		}
		r.logPos = h.LogPos
		if err != nil {
			return r.damaged(err)
		}
		return nil
	}
}

func (r *Reader) readFormat() error {
	h, err := r.readHeader()
	switch {
	case err != nil:
		return err
	case h.Type != event.TypeFormatDescription || h.Size < event.HeaderSize+event.ChecksumSize:
		return r.damaged("it does not start with a format description")
	case h.Flags&event.FlagRelayLog != 0:
		return ErrRelayLog
	}
	// A copy of an open file has this flag, which the checksum does not cover.
	binary.LittleEndian.PutUint16(r.header[17:], uint16(h.Flags&^event.FlagInUse))
	whole, body, err := r.readWhole(h)
	if err != nil {
		return err
	}
	format, err := event.ParseFormatDescription(body[:len(body)-event.ChecksumSize])
	if err != nil {
		return r.damaged(err)
	}
	r.crc = format.Checksum == event.ChecksumCRC32
	if r.crc && !event.VerifyChecksum(whole) {
		return r.damaged("wrong checksum")
	}
	r.head = append(r.head, whole)
	r.Head = Head{ServerID: h.ServerID, Created: h.Timestamp, MariaDB: mysqlsession.IsMariaDB(format.ServerVersion)}
	return nil
}

// parseGTIDList reads MariaDB's GTID_LIST: u32 count, whose top 4 bits are flags · for each: u32 domain, u32 server id,
// u64 sequence number.
func parseGTIDList(b []byte) (*gtid.Set, error) {
	const entrySize, countMask = 16, 1<<28 - 1
	if len(b) < 4 || int(binary.LittleEndian.Uint32(b)&countMask) > (len(b)-4)/entrySize {
		return nil, errors.New("its GTID list is too short")
	}
	set := new(gtid.Set)
	for i := range int(binary.LittleEndian.Uint32(b) & countMask) {
		entry := b[4+i*entrySize:]
		server := gtid.MariaDB(binary.LittleEndian.Uint32(entry), binary.LittleEndian.Uint32(entry[4:]))
		switch last := binary.LittleEndian.Uint64(entry[8:]); {
		case last > gtid.MaxNumber:
			return nil, fmt.Errorf("its GTID list has the sequence number %d", last)
		case last > 0:
			set.AddRange(gtid.Range{UUID: server, First: 1, Last: int64(last)})
		}
	}
	return set, nil
}

// Next moves to the next event and returns its size in bytes, with header and checksum. It returns io.EOF after the
// last event of a file that the server has closed, and ErrCutOff after the last of any other.
func (r *Reader) Next() (size int64, err error) {
	for r.held = nil; r.left > 0; {
		n, err := r.in.Discard(int(min(r.left, bufferSize)))
		r.offset, r.left = r.offset+int64(n), r.left-int64(n)
		if err != nil {
			return 0, r.failed(err)
		}
	}
	if len(r.head) > 0 {
		r.held, r.head = r.head[0], r.head[1:]
		return int64(len(r.held)), nil
	}
	for !r.closed {
		h, err := r.readHeader()
		if err != nil {
			return 0, err
		}
		if h.Type == event.TypeHeartbeat || h.Type == event.TypeHeartbeatV2 || h.Flags&event.FlagArtificial != 0 {
			if _, _, err := r.readWhole(h); err != nil {
				return 0, err
			}
			continue
		}
		if err := r.follow(h); err != nil {
			return 0, err
		}
		if h.Type != event.TypeRotate && h.Type != event.TypeStop {
			r.held, r.left = r.header[:], int64(h.Size)-event.HeaderSize
			return int64(h.Size), nil
		}
		if err := r.readEnd(h); err != nil {
			return 0, err
		}
	}
	return 0, io.EOF
}

// follow verifies that an event starts where the last one ended. A copy from MariaDB may lack the annotations inside a
// transaction, and its newer versions log no offsets there.
func (r *Reader) follow(h event.Header) error {
	if h.Type == event.TypeFormatDescription {
		return r.damaged("it has a second format description")
	}
	between := h.Type == event.TypeMariaDBGTID || h.Type == event.TypeRotate || h.Type == event.TypeStop
	if r.logPos != 0 && h.LogPos != 0 && h.LogPos-h.Size != r.logPos && (between || !r.Head.MariaDB) {
		return r.damaged(fmt.Sprintf("no event starts at offset %d", r.logPos))
	}
	r.logPos = h.LogPos
	return nil
}

func (r *Reader) readEnd(h event.Header) error {
	_, body, err := r.readWhole(h)
	if err != nil {
		return err
	}
	end := End{Time: h.Timestamp}
	if h.Type == event.TypeRotate {
		rotate, err := event.ParseRotate(body)
		if err != nil {
			return r.damaged(err)
		}
		end.Next = string(rotate.File)
	}
	// A decompressor verifies its own checksum only at the end of its input.
	if _, err := r.in.Peek(1); err != nil && !errors.Is(err, io.EOF) && !r.crc {
		return r.failed(err)
	}
	r.End, r.closed = end, true
	return nil
}

// Read reads the current event, starting with its header. It returns io.EOF at the event's end.
func (r *Reader) Read(p []byte) (int, error) {
	if len(r.held) > 0 {
		n := copy(p, r.held)
		r.held = r.held[n:]
		return n, nil
	}
	if r.left == 0 {
		return 0, io.EOF
	}
	p = p[:min(int64(len(p)), r.left)]
	if err := r.fill(p); err != nil {
		return 0, err
	}
	r.left -= int64(len(p))
	return len(p), nil
}

func (r *Reader) readHeader() (event.Header, error) {
	if err := r.fill(r.header[:]); err != nil {
		return event.Header{}, err
	}
	h, err := event.ParseHeader(r.header[:])
	if err != nil {
		return h, r.damaged(err)
	}
	return h, nil
}

// readWhole reads the rest of an event and verifies its checksum.
func (r *Reader) readWhole(h event.Header) (whole, body []byte, err error) {
	if h.Size > maxWhole {
		return nil, nil, r.damaged(fmt.Sprintf("%s of %d bytes", h.Type, h.Size))
	}
	whole = append(bytes.Clone(r.header[:]), make([]byte, h.Size-event.HeaderSize)...)
	body = whole[event.HeaderSize:]
	switch err := r.fill(body); {
	case err != nil:
		return nil, nil, err
	case !r.crc:
		return whole, body, nil
	case !event.VerifyChecksum(whole):
		return nil, nil, r.damaged("wrong checksum")
	}
	return whole, body[:len(body)-event.ChecksumSize], nil
}

func (r *Reader) fill(p []byte) error {
	n, err := io.ReadFull(r.in, p)
	r.offset += int64(n)
	if err != nil {
		return r.failed(err)
	}
	return nil
}

// failed classifies an error of the file or of its decompressor.
func (r *Reader) failed(err error) error {
	switch {
	case errors.As(err, new(*fs.PathError)):
		return err
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("%w at byte %d", ErrCutOff, r.offset)
	case errors.Is(err, zstd.ErrWindowSizeExceeded), errors.Is(err, zstd.ErrDecoderSizeExceeded):
		return errWindow
	}
	return r.damaged(err)
}

func (r *Reader) damaged(why any) error {
	return fmt.Errorf("%w before byte %d: %v", ErrDamaged, r.offset, why)
}
