package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/karstlog/karst/internal/vfs"
)

const (
	lookupTimeout  = 2 * time.Second
	commandTimeout = 30 * time.Second
)

// Host is what configuration and start-up need to know about the machine. Tests supply their own.
type Host struct {
	Name   string
	Files  vfs.FS
	Addrs  func() []netip.Addr            // of the network interfaces
	Lookup func(name string) []netip.Addr // nil if the name does not resolve
	InUse  func(addr string) bool         // another socket listens on HOST:PORT
	Shell  func(command string) (string, error)
}

func LocalHost() *Host {
	name, _ := os.Hostname() // without a name, an address is advertised
	return &Host{Name: name, Files: vfs.OS(), Addrs: sync.OnceValue(interfaceAddrs), Lookup: lookupHost, InUse: AddrInUse, Shell: runShell}
}

// AdvertisedName is what clients are told for a listener on every interface: the host's name if it resolves to an address
// other than loopback, else the first global address.
func (h *Host) AdvertisedName() string {
	if slices.ContainsFunc(h.resolve(h.Name), netip.Addr.IsGlobalUnicast) {
		return h.Name
	}
	addr, _ := h.GlobalAddr()
	return addr
}

// GlobalAddr returns the first address that other machines may reach, IPv4 before IPv6; without one, loopback and false.
func (h *Host) GlobalAddr() (string, bool) {
	for _, v4 := range []bool{true, false} {
		for _, a := range h.Addrs() {
			if a.IsGlobalUnicast() && a.Is4() == v4 {
				return a.String(), true
			}
		}
	}
	return "127.0.0.1", false
}

// OwnAddr returns the address of this machine that a name stands for. A host name that /etc/hosts maps to loopback, as on
// Debian, has none: other machines resolve it differently.
func (h *Host) OwnAddr(name string) (string, bool) {
	for _, a := range h.resolve(name) {
		if IsLoopback(name) || a.IsGlobalUnicast() && slices.Contains(h.Addrs(), a) {
			return a.String(), true
		}
	}
	return "", false
}

// IsCalled reports whether a name or address refers to this machine. It does not rely on DNS alone, which learns of a new
// container late.
func (h *Host) IsCalled(name string) bool {
	if short, _, _ := strings.Cut(name, "."); name == h.Name || short == h.Name {
		return true
	}
	return slices.ContainsFunc(h.resolve(name), func(a netip.Addr) bool { return a.IsLoopback() || slices.Contains(h.Addrs(), a) })
}

func (h *Host) resolve(name string) []netip.Addr {
	if name == "localhost" {
		name = "127.0.0.1"
	}
	if a, err := netip.ParseAddr(name); err == nil {
		return []netip.Addr{a}
	}
	return h.Lookup(name)
}

func (h *Host) Exists(path string) bool {
	_, err := h.Files.Stat(path)
	return err == nil
}

func IsLoopback(name string) bool { return name == "localhost" || net.ParseIP(name).IsLoopback() }

func IsWildcard(name string) bool { return name == "" || net.ParseIP(name).IsUnspecified() }

func interfaceAddrs() []netip.Addr {
	var out []netip.Addr
	interfaces, _ := net.Interfaces() // an error is treated like a machine without a network
	for _, i := range interfaces {
		addrs, _ := i.Addrs()
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil && i.Flags&net.FlagUp != 0 {
				out = append(out, p.Addr())
			}
		}
	}
	return out
}

// lookupHost puts IPv4 addresses first.
func lookupHost(name string) []netip.Addr {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	addrs, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", name)
	for i := range addrs {
		addrs[i] = addrs[i].Unmap()
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	return addrs
}

func AddrInUse(addr string) bool {
	l, err := net.Listen("tcp", addr)
	if err == nil {
		_ = l.Close()
	}
	return errors.Is(err, syscall.EADDRINUSE)
}

// runShell returns a command's output. Empty output is an error, since a pipeline hides the failure of its first command.
func runShell(command string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, "sh", "-c", command)
	cmd.Stderr, cmd.WaitDelay = &stderr, time.Second
	b, err := cmd.Output()
	out := strings.TrimSpace(string(b))
	if err == nil && out == "" {
		err = errors.New("no output")
	}
	if err != nil && stderr.Len() > 0 {
		err = fmt.Errorf("%w: %s", err, strings.TrimSpace(stderr.String()))
	}
	return out, err
}
