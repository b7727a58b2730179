package blockdev

import (
	"errors"
	"fmt"
	"io"
	"net/rpc"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

// Server is the process behind a set of devices, which can lose power at the same instant.
type Server struct {
	t      testing.TB
	dir    string
	client *rpc.Client
}

// Start starts a server that runs until the test ends. TestMain must call ServeIfChild.
func Start(t testing.TB) *Server {
	t.Helper()
	testkit.NeedsRoot(t)
	for _, path := range []string{"/dev/fuse", "/dev/loop-control"} {
		if _, err := os.Stat(path); err != nil {
			testkit.SkipOrFail(t, "this test needs FUSE and loop devices: %v", err)
		}
	}
	s, cmd := &Server{t: t, dir: t.TempDir()}, exec.Command(os.Args[0])
	cmd.Env, cmd.Stderr = append(os.Environ(), dirVariable+"="+s.dir), os.Stderr
	in, err := cmd.StdinPipe()
	s.must(err)
	out, err := cmd.StdoutPipe()
	s.must(err)
	s.must(cmd.Start())
	s.client = rpc.NewClient(pipes{out, in})
	t.Cleanup(func() { s.must(errors.Join(s.client.Close(), cmd.Wait())) })
	return s
}

type pipes struct {
	io.Reader
	io.WriteCloser
}

// Options describe a device.
type Options struct {
	Size       int64
	SectorSize int
	// WriteCache makes writes volatile until the next flush. A power failure requires it.
	WriteCache bool
	Queue      map[string]string // settings in /sys/block/NAME/queue
}

// Device is a block device.
type Device struct {
	Path   string
	server *Server
	id     int
}

// AddDevice attaches a device that is filled with zeros, until the test ends.
func (s *Server) AddDevice(o Options) *Device {
	s.t.Helper()
	d := &Device{server: s}
	s.call("Add", o, &d.id)
	d.Path = s.run("losetup", "--find", "--show", "--direct-io=on", "--sector-size", strconv.Itoa(o.SectorSize),
		filepath.Join(s.dir, strconv.Itoa(d.id)))
	s.t.Cleanup(func() { s.run("losetup", "--detach", d.Path) })
	d.configure("write_cache", map[bool]string{false: "write through", true: "write back"}[o.WriteCache])
	for name, value := range o.Queue {
		d.configure(name, value)
	}
	return d
}

// configure changes a queue setting until the test ends. A loop device would otherwise keep it for
// its next user.
func (d *Device) configure(name, value string) {
	s, path := d.server, filepath.Join("/sys/block", filepath.Base(d.Path), "queue", name)
	before, err := os.ReadFile(path)
	s.must(errors.Join(err, os.WriteFile(path, []byte(value), 0)))
	s.t.Cleanup(func() { s.must(os.WriteFile(path, before, 0)) })
}

// SetSpeedLimits sets the speed of each of the server's devices.
func (s *Server) SetSpeedLimits(l SpeedLimits) { s.call("Limit", l, nil) }

func (s *Server) call(method string, args, reply any) {
	s.t.Helper()
	s.must(s.client.Call("devices."+method, args, reply))
}

func (s *Server) run(program string, args ...string) string {
	s.t.Helper()
	var stderr strings.Builder
	cmd := exec.Command(program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		s.must(fmt.Errorf("%s: %w: %s", cmd, err, stderr.String()))
	}
	return strings.TrimSpace(string(out))
}

func (s *Server) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}
