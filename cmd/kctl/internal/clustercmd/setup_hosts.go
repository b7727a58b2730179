package clustercmd

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io/fs"
	"net"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/security/certs"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// inventory is the state that `kctl cluster setup` stores between runs.
type inventory struct {
	Profile string  `json:"profile"`
	Hosts   []*host `json:"hosts"`
}

type host struct {
	Names   []string `json:"names"` // all are in its certificates; the first is advertised
	ID      int      `json:"id"`
	Zone    string   `json:"zone,omitempty"`
	Removed bool     `json:"removed,omitempty"` // it stays listed, so that no other host gets its id

	adopted map[string]string // the host's current settings, if this run adopts the host
}

func (h *host) name() string { return h.Names[0] }

// addNames adds names to the host. Names are never removed, because a broker rejects a renewed
// certificate that is missing a name from its current one.
func (h *host) addNames(names []string) {
	for _, name := range names {
		if !h.hasName(name) {
			h.Names = append(h.Names, name)
		}
	}
}

func (h *host) hasName(name string) bool {
	return slices.ContainsFunc(h.Names, func(own string) bool { return strings.EqualFold(own, name) })
}

// certificateCovers reports whether a client that connects to name accepts the host's certificate.
func (h *host) certificateCovers(name string) bool {
	var cert x509.Certificate
	for _, own := range h.Names {
		if ip := net.ParseIP(own); ip != nil {
			cert.IPAddresses = append(cert.IPAddresses, ip)
		} else {
			cert.DNSNames = append(cert.DNSNames, own)
		}
	}
	return cert.VerifyHostname(name) == nil
}

func (v inventory) find(name string) *host {
	for _, h := range v.Hosts {
		if strings.EqualFold(h.name(), name) {
			return h
		}
	}
	return nil
}

func (v inventory) members() []*host {
	return slices.DeleteFunc(slices.Clone(v.Hosts), func(h *host) bool { return h.Removed })
}

func (u *setup) readInventory() error {
	u.Profile = "production"
	text, err := os.ReadFile(u.path(inventoryFile))
	if errors.Is(err, fs.ErrNotExist) {
		if exists(u.path("ca.key")) || exists(u.path(clusterCAKey)) || len(u.unlistedHosts()) > 0 {
			u.origin = adoptedCluster
		}
		return nil
	}
	if err == nil {
		err = json.Unmarshal(text, &u.inventory)
	}
	for _, h := range u.Hosts {
		u.origin = knownCluster
		if h == nil || checkHostNames(strings.Join(h.Names, ",")) != nil {
			err = errors.New("a host entry has an invalid name")
		}
	}
	return exit.Wrap(u.path(inventoryFile), err)
}

// unlistedHosts returns the hosts that have certificates or a HOST.adopt file in the directory, but
// are not in the inventory. Their brokers may be running, with IDs that are recorded only in their
// settings.
func (u *setup) unlistedHosts() (names []string) {
	issued, _ := fs.Glob(os.DirFS(u.dir), "*/cluster.pem") // the patterns are valid
	fetched, _ := fs.Glob(os.DirFS(u.dir), "*"+adoptSuffix)
	for _, file := range issued {
		names = append(names, path.Dir(file))
	}
	for _, file := range fetched {
		names = append(names, strings.TrimSuffix(file, adoptSuffix))
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return u.find(name) != nil })
}

// changeHosts adds and removes the hosts on the command line. Other hosts stay in the inventory.
func (u *setup) changeHosts(args, remove []string) error {
	for _, name := range u.unlistedHosts() {
		if err := u.adopt(name); err != nil {
			return err
		}
	}
	if u.origin == adoptedCluster && len(u.Hosts) == 0 {
		return preconditionError(u.dir+" contains a cluster's certificate authorities, but not its broker settings", adoptionSteps)
	}
	named := map[*host]bool{}
	for _, name := range remove {
		h := u.find(name)
		if h == nil {
			return &exit.Error{Status: exit.NotFound, Text: "host " + name + " not found in " + u.dir}
		}
		u.s.Info("configuration files will no longer be generated for host %s; this does not decommission broker %d, "+
			"which belongs to that host", h.name(), h.ID)
		h.Removed, named[h] = true, true
	}
	for _, arg := range args {
		h, err := u.addHost(arg)
		if err != nil {
			return err
		}
		if named[h] {
			return exit.Usagef("%s is specified twice", h.name())
		}
		named[h] = true
	}
	if len(u.members()) == 0 {
		return exit.Usagef("the cluster configuration in %s would have no hosts; specify each host as HOST=ZONE, "+
			"or set --dir to the directory that you used originally",
			u.dir)
	}
	for _, h := range u.members() {
		store := u.path(h.name(), "listener.pem")
		if pair, err := tls.LoadX509KeyPair(store, store); err == nil { // a missing or corrupt one is reissued
			h.addNames(certs.Hosts(pair.Leaf))
		}
	}
	return nil
}

var zonePattern = lazyregexp.New(`^[\w/][\w./:-]*$`)

func (u *setup) addHost(arg string) (*host, error) {
	list, zone, hasZone := strings.Cut(arg, "=")
	if err := checkHostNames(list); err != nil {
		return nil, err
	}
	if hasZone && !zonePattern().MatchString(zone) {
		return nil, exit.Usagef("invalid argument %q: expected HOST=ZONE, with spaces between hosts; a zone may "+
			"contain only letters, digits and the characters . _ - / :", arg)
	}
	names := strings.Split(list, ",")
	h := u.find(names[0])
	if h == nil {
		h = &host{ID: 1}
		for _, other := range u.Hosts {
			if !other.Removed && other.hasName(names[0]) {
				return nil, exit.Usagef("%s is already an alias of host %s", names[0], other.name())
			}
			h.ID = max(h.ID, other.ID+1)
		}
		u.Hosts = append(u.Hosts, h)
	}
	h.addNames(names)
	h.Zone, h.Removed = cmp.Or(zone, h.Zone), false
	return h, nil
}

// checkHostNames checks the names of one host. The first also names its directory.
func checkHostNames(list string) error {
	if first, _, _ := strings.Cut(list, ","); strings.HasPrefix(first, "*") || isReservedName(first) {
		return exit.Usagef("%q cannot be the first of a host's names: the first name is used for the host's "+
			"directory, so it cannot be a wildcard or a reserved file name", first)
	}
	return checkCertNames([]string{list}, nil)
}
