package network

import (
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

var taps atomic.Int32

// Delay adds to the round trip between two sets of hosts until the test ends. Not every kernel has
// netem, so the packets that no Fault has dropped take a detour through this process.
func Delay(t testing.TB, a, b []int, roundTrip time.Duration) {
	t.Helper()
	name := fmt.Sprint("far", taps.Add(1))
	tap := openTap(t, name)
	var running sync.WaitGroup
	held := make(chan frame, 1<<14)
	running.Go(func() { hold(tap, held, roundTrip/2) })
	running.Go(func() {
		for f := range held {
			time.Sleep(time.Until(f.due))
			_, _ = tap.Write(f.bytes) // it fails once the tap is closed
		}
	})
	t.Cleanup(func() {
		inHub(t, "nft", remove("netdev "+name))
		must(t, tap.Close())
		running.Wait()
	})
	rules := ""
	for _, way := range [][2][]int{{a, b}, {b, a}} {
		for _, host := range way[0] {
			rules += ingress(name, port(host), 1, destined(way[1]...)+"fwd to "+name) +
				ingress(name, name, 0, destined(host)+"fwd to "+port(host))
		}
	}
	inHub(t, "nft", rules)
}

type frame struct {
	due   time.Time
	bytes []byte
}

func hold(tap *os.File, held chan<- frame, delay time.Duration) {
	defer close(held)
	buffer := make([]byte, 1<<16)
	for {
		n, err := tap.Read(buffer)
		if err != nil {
			return
		}
		held <- frame{time.Now().Add(delay), slices.Clone(buffer[:n])}
	}
}

func openTap(t testing.TB, name string) *os.File {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	must(t, err)
	request, err := unix.NewIfreq(name)
	must(t, err)
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
	must(t, unix.IoctlIfreq(fd, unix.TUNSETIFF, request))
	inHub(t, "ip", "link", "set", name, "txqueuelen", "20000", "up")
	return os.NewFile(uintptr(fd), name)
}
