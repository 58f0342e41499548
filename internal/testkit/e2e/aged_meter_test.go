package e2e_test

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

// meter counts what passes through its proxies, by the kind of request. It understands no TLS.
type meter struct {
	fetched, produced, dumped, selected, logins atomic.Int64
}

// pipe carries one direction of a connection until either end is closed.
type pipe func(to io.Writer, from io.Reader)

// serveProxy returns the address of a proxy that calls accept for each connection.
func serveProxy(t *testing.T, target string, accept func(proxy string) (requests, responses pipe)) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	sandbox.Require(t, err)
	t.Cleanup(func() { listener.Close() })

	carry := func(p pipe, to, from net.Conn) {
		p(to, from)
		to.Close()
		from.Close()
	}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", target)
			if err != nil {
				client.Close()
				continue
			}

			requests, responses := accept(listener.Addr().String())
			go carry(requests, server, client)
			go carry(responses, client, server)
		}
	}()
	return listener.Addr().String()
}

// eachRead returns a pipe that shows the bytes as they arrive.
func eachRead(see func([]byte)) pipe {
	return func(to io.Writer, from io.Reader) {
		buffer := make([]byte, 64<<10)
		for {
			n, err := from.Read(buffer)
			see(buffer[:n])
			if _, failed := to.Write(buffer[:n]); err != nil || failed != nil {
				return
			}
		}
	}
}

// eachKafkaFrame returns a pipe that shows each message without its length. edit may change it in place.
func eachKafkaFrame(edit func([]byte)) pipe {
	return func(to io.Writer, from io.Reader) {
		var frame bytes.Buffer
		for {
			if _, err := io.CopyN(&frame, from, 4); err != nil {
				return
			}
			if _, err := io.CopyN(&frame, from, int64(binary.BigEndian.Uint32(frame.Bytes()))); err != nil {
				return
			}

			edit(frame.Bytes()[4:])
			if _, err := frame.WriteTo(to); err != nil {
				return
			}
		}
	}
}

// mysql returns the address of a proxy for a MySQL server.
func (m *meter) mysql(t *testing.T, server string) string {
	const dump, dumpGTID = 0x12, 0x1e // COM_BINLOG_DUMP and COM_BINLOG_DUMP_GTID
	return serveProxy(t, server, func(string) (requests, responses pipe) {
		m.logins.Add(1)
		var counter atomic.Pointer[atomic.Int64]
		counter.Store(&m.selected)

		requests = eachRead(func(packet []byte) {
			isCommand := len(packet) > 4 && packet[3] == 0
			if isCommand && (packet[4] == dump || packet[4] == dumpGTID) {
				counter.Store(&m.dumped)
			}
		})
		return requests, eachRead(func(data []byte) { counter.Load().Add(int64(len(data))) })
	})
}

// kafka returns the address of a proxy for a single broker. It puts that address into the responses, so that its
// clients stay on it while other tests share the broker. See https://kafka.apache.org/protocol#protocol_api_keys.
func (m *meter) kafka(t *testing.T, broker string) string {
	const produce, fetch, metadata, findCoordinator, describeCluster = 0, 1, 3, 10, 60
	encoded := func(address string) []byte {
		a := netip.MustParseAddrPort(address)
		return binary.BigEndian.AppendUint32([]byte(a.Addr().String()), uint32(a.Port()))
	}

	return serveProxy(t, broker, func(proxy string) (requests, responses pipe) {
		var apis sync.Map // by correlation id
		requests = eachKafkaFrame(func(frame []byte) {
			api := int(binary.BigEndian.Uint16(frame))
			apis.Store(string(frame[4:8]), api)
			if api == produce {
				m.produced.Add(int64(len(frame)))
			}
		})
		return requests, eachKafkaFrame(func(frame []byte) {
			switch api, _ := apis.LoadAndDelete(string(frame[:4])); api {
			case fetch:
				m.fetched.Add(int64(len(frame)))
			case metadata, findCoordinator, describeCluster:
				copy(frame, bytes.ReplaceAll(frame, encoded(broker), encoded(proxy)))
			}
		})
	})
}
