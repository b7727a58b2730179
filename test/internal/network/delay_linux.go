package network

import (
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

var taps atomic.Int32

// Delay adds to the round-trip time between two sets of hosts until the test ends. Not every kernel
// has netem, so the packets that no Fault has dropped are routed through this process.
func Delay(t testing.TB, a, b []int, roundTrip time.Duration) {
	t.Helper()
	name := fmt.Sprint("far", taps.Add(1))
	tap, clock := openTap(t, name), newKernelTimer(t)
	var running sync.WaitGroup
	held := make(chan *frame, 1<<14)
	running.Go(func() { readFrames(tap, held, roundTrip/2) })
	running.Go(func() {
		for f := range held {
			if err := clock.sleepUntil(f.due); err != nil {
				t.Error(err)
			}
			_, _ = tap.Write(f.bytes) // it fails once the tap is closed
			frames.Put(f)
		}
	})
	t.Cleanup(func() {
		runInHub(t, "nft", remove("netdev "+name))
		must(t, tap.Close())
		running.Wait()
		must(t, clock.file.Close())
	})
	rules := ""
	for _, way := range [][2][]int{{a, b}, {b, a}} {
		for _, host := range way[0] {
			rules += ingress(name, port(host), 1, matchDestination(way[1]...)+"fwd to "+name) +
				ingress(name, name, 0, matchDestination(host)+"fwd to "+port(host))
		}
	}
	runInHub(t, "nft", rules)
}

type frame struct {
	due   time.Time
	bytes []byte
}

// frames keeps the garbage collector from adding to the delay.
var frames = sync.Pool{New: func() any { return new(frame) }}

func readFrames(tap *os.File, held chan<- *frame, delay time.Duration) {
	defer close(held)
	buffer := make([]byte, 1<<16)
	for {
		n, err := tap.Read(buffer)
		if err != nil {
			return
		}
		f := frames.Get().(*frame)
		f.due, f.bytes = time.Now().Add(delay), append(f.bytes[:0], buffer[:n]...)
		held <- f
	}
}

// kernelTimer is a timerfd. The timers of an idle Go program fire up to a millisecond late, which
// is as much as the latency to a nearby zone.
type kernelTimer struct {
	fd   int
	file *os.File
}

func newKernelTimer(t testing.TB) kernelTimer {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	must(t, err)
	return kernelTimer{fd, os.NewFile(uintptr(fd), "alarm")}
}

func (a kernelTimer) sleepUntil(due time.Time) error {
	left := time.Until(due)
	if left <= 0 {
		return nil
	}
	if err := unix.TimerfdSettime(a.fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(left))}, nil); err != nil {
		return err
	}
	var expirations [8]byte
	_, err := a.file.Read(expirations[:])
	return err
}

func openTap(t testing.TB, name string) *os.File {
	var fd int
	must(t, inNamespace(namespace(0), func() (err error) {
		fd, err = unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		return err
	}))
	request, err := unix.NewIfreq(name)
	must(t, err)
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
	must(t, unix.IoctlIfreq(fd, unix.TUNSETIFF, request))
	runInHub(t, "ip", "link", "set", name, "txqueuelen", "20000", "mtu", "65000", "up")
	return os.NewFile(uintptr(fd), name)
}
