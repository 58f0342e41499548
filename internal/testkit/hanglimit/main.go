// Command hanglimit runs a Go program, and ends it with its goroutine stacks if it hangs. The scripts in .ci pass it to
// the -exec flag of go test and go run.
//
//	hanglimit LIMIT PROGRAM [ARGUMENTS]
//
// In a test binary the limit applies to each test. That of go test -timeout applies to their sum, which is most of an
// hour in some healthy packages. For any other program it applies to the whole run.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"
)

// grace is how long a program may take to print its stacks, and how long its children may keep its output open.
const grace = 30 * time.Second

func main() {
	if err := run(os.Args[1:], os.Stdout, os.Stderr); err != nil {
		fmt.Fprintln(os.Stderr, "hanglimit:", err)
		os.Exit(1)
	}
}

// run blocks until the program has ended. It returns an error if the program fails or hangs.
func run(args []string, stdout, stderr io.Writer) error {
	if len(args) < 2 {
		return errors.New("usage: hanglimit LIMIT PROGRAM [ARGUMENTS]")
	}
	limit, err := time.ParseDuration(args[0])
	if err != nil {
		return err
	}

	cmd := exec.Command(args[1], args[2:]...)
	if strings.HasSuffix(cmd.Path, ".test") {
		cmd.Args = append(cmd.Args, eventsFlag)
	}
	output, input := io.Pipe()
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = input, stderr, grace
	if err := cmd.Start(); err != nil {
		return err
	}

	ended := make(chan error, 1)
	go func() {
		ended <- cmd.Wait()
		input.Close()
	}()

	out := &printer{
		to:      stdout,
		raw:     slices.Contains(args, eventsFlag),
		verbose: slices.Contains(args, "-test.v=true"),
		logs:    map[string][]byte{},
	}
	hung := watch(cmd.Process, linesOf(output), limit, out)
	out.printUnfinished()
	return errors.Join(hung, <-ended)
}

// watch prints lines until they end, and passes signals on. It returns an error if it had to end the process.
func watch(process *os.Process, lines <-chan string, limit time.Duration, out *printer) (hung error) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT)
	defer signal.Stop(signals)

	tests := newProgress(time.Now())
	var kill <-chan time.Time
	for {
		var overdue <-chan time.Time
		suspect, since := tests.oldest()
		if hung == nil {
			overdue = time.After(limit - time.Since(since))
		}

		select {
		case line, open := <-lines:
			if !open {
				return hung
			}
			e := parseEvent(line)
			tests.note(e, time.Now())
			out.print(line, e)
		case s := <-signals:
			_ = process.Signal(s)
		case <-overdue:
			hung = fmt.Errorf("%s has not ended within %v; the goroutine stacks are above", suspect, limit)
			_ = process.Signal(syscall.SIGQUIT)
			kill = time.After(grace)
		case <-kill:
			_ = process.Kill()
		}
	}
}

// linesOf sends each line of r, however long, with its newline. The caller must receive them all.
func linesOf(r io.Reader) <-chan string {
	lines := make(chan string)
	go func() {
		defer close(lines)
		buffered := bufio.NewReader(r)
		for {
			line, err := buffered.ReadString('\n')
			lines <- line
			if err != nil {
				return
			}
		}
	}()
	return lines
}
