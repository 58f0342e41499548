package binlog

import (
	"context"
	"time"

	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/binlogfile"
)

// archiveStream frames the events of a file as the packets of a dump, so that it is read as a server is.
type archiveStream struct {
	ctx  context.Context
	file *binlogfile.Reader
	err  error // why it has ended; io.EOF after a file that the server has closed

	seq    byte
	frame  [wire.PacketHead]byte
	unsent []byte // of frame
	packet int64  // bytes of the event that the current packet has yet to carry
	rest   int64  // bytes of the event for later packets
	more   bool   // another packet of the event follows, if only an empty one
}

// walk visits a file's events until visit returns false. It stops without an error at any damage, which a Reader will
// report. end is zero unless it was reached.
func (f *archivedFile) walk(ctx context.Context, visit func(*wire.Event) bool) (end binlogfile.End, _ error) {
	err := f.Read(func(r *binlogfile.Reader) error {
		stream := &archiveStream{ctx: ctx, file: r}
		packets := wire.NewFilePackets(stream, make([]byte, probeBufferSize), func() {})
		for ev := new(wire.Event); packets.Next(ev) == nil && ev.Skip() == nil; {
			if !visit(ev) {
				break
			}
		}
		end = r.End
		return stream.err
	})
	if binlogfile.Inaccessible(err) {
		return end, err
	}
	return end, ctx.Err()
}

// SetReadDeadline does nothing: a file does not fall silent.
func (*archiveStream) SetReadDeadline(time.Time) error { return nil }

// Read fills p as far as the file allows. It returns an error only after everything before that.
func (s *archiveStream) Read(p []byte) (n int, _ error) {
	if s.err == nil {
		s.err = s.ctx.Err()
	}
	for n < len(p) && s.err == nil {
		var m int
		switch {
		case len(s.unsent) > 0:
			m = copy(p[n:], s.unsent)
			s.unsent = s.unsent[m:]
		case s.packet > 0:
			m, s.err = s.file.Read(p[n:][:min(int64(len(p)-n), s.packet)])
			s.packet -= int64(m)
		case s.more:
			s.startPacket(0)
		default:
			if s.rest, s.err = s.file.Next(); s.err == nil {
				s.startPacket(1)
			}
		}
		n += m
	}
	if n > 0 {
		return n, nil
	}
	return 0, s.err
}

// startPacket begins the next packet of an event. status is 1 for the first, which has a status byte, and else 0.
func (s *archiveStream) startPacket(status int64) {
	length := min(status+s.rest, wire.MaxPacket)
	s.seq++
	s.frame = [wire.PacketHead]byte{byte(length), byte(length >> 8), byte(length >> 16), s.seq}
	s.unsent = s.frame[:4+status]
	s.packet = length - status
	s.more = length == wire.MaxPacket
	s.rest -= s.packet
}
