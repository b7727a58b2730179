package node

import (
	"cmp"
	"net"
	"path/filepath"
	"slices"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/configload"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage"
)

// securityFacts gathers the inputs of the security checks of `kctl doctor`. DescribeConfigs is not
// enough for them: it does not show what the broker derives, such as an unprotected cluster port,
// or the permissions of files.
func (n *Node) securityFacts() *kctlmsg.SecuritySummary {
	c, im := n.o.Config, n.quorum.Image()
	current, err := n.authSettings(im)
	if err != nil { // then the dynamic changes were not applied either
		current = c
	}
	a, acls, secured := c.Authorization, im.Security().ACLs, c.AuthenticatesClients() || c.Authorization.Enabled
	s := &kctlmsg.SecuritySummary{
		Authorizer: a.Enabled, AllowIfNoACL: a.AllowIfNoACL,
		AnonymousSuper: slices.Contains(a.SuperUsers, protocol.AnonymousPrincipal),
		ACLs:           acls.Len(), OpenACLs: countOpenACLs(acls), Audit: n.audit != nil,
		GroupACLs: countGroupACLs(acls), HasGroupClaims: a.Groups,
		ConsoleOpen: c.Console && !secured && (c.ConsoleRecords || c.ConsoleWrite), PublicMetrics: c.PublicMetrics,
	}
	for _, l := range c.Listeners {
		p := listenerPort(l, current.Security[l.Name])
		p.Exposed = p.Exposed && !onLoopback(n.server.Addr(l.Name))
		s.Listeners = append(s.Listeners, p)
	}
	if c.HTTPAddr != "" {
		s.HTTP = kctlmsg.PortSecurity{Exposed: exposed(c.HTTPAddr), Encrypted: c.UsesHTTPS(), RequiresAuth: secured, Cleartext: secured}
		s.HTTP.Exposed = s.HTTP.Exposed && !onLoopback(n.HTTPAddr())
	}
	for _, p := range apiPorts(c) {
		s.Listeners = append(s.Listeners, kctlmsg.PortSecurity{
			Name: p.option, Exposed: exposed(p.Addr), Encrypted: p.TLS, RequiresAuth: secured,
		})
	}
	if n.member != nil {
		mutual, keyed := c.Cluster.TLS == config.ClusterTLSRequire, c.Cluster.GossipKeyFile != ""
		s.Cluster = kctlmsg.PortSecurity{Exposed: exposed(c.Cluster.ClusterAddr), Encrypted: mutual, RequiresAuth: mutual}
		s.Gossip = kctlmsg.PortSecurity{Exposed: exposed(c.Cluster.GossipAddr), Encrypted: keyed, RequiresAuth: keyed}
	}
	if !n.o.InMemory {
		failing := n.dirs.Problems() // their disks may hang
		s.ReadableData = slices.DeleteFunc(slices.Clone(c.LogDirs), func(dir string) bool {
			return slices.ContainsFunc(failing, func(p storage.DirProblem) bool { return p.Path == dir }) ||
				!vfs.OthersCanRead(dir, "*-*", "*.log")
		})
		s.ReadableSecrets = slices.DeleteFunc(secretFiles(c, current.Security), func(file string) bool {
			return file == "" || !vfs.OthersCanRead(file)
		})
		makeAbsolute(s.ReadableData)
		makeAbsolute(s.ReadableSecrets)
	}
	return s
}

// makeAbsolute makes paths absolute in place, because the client does not know the broker's working
// directory.
func makeAbsolute(paths []string) {
	for i, path := range paths {
		if abs, err := filepath.Abs(path); err == nil {
			paths[i] = abs
		}
	}
}

func exposed(addr string) bool {
	host, _, _ := net.SplitHostPort(addr) // checked when it was loaded
	return !configload.IsLoopback(host)
}

// onLoopback reports whether a port is bound to a loopback address. That matters for a port with a
// host name, which Debian's hosts file may resolve to 127.0.1.1.
func onLoopback(bound net.Addr) bool { return bound != nil && !exposed(bound.String()) }

func listenerPort(l config.Listener, auth config.ListenerSecurity) kctlmsg.PortSecurity {
	p := kctlmsg.PortSecurity{Name: l.Name, Exposed: exposed(l.Addr()), Encrypted: auth.TLS != nil}
	p.RequiresAuth = auth.SASL != nil || p.Encrypted && auth.TLS.ClientAuth == "required"
	p.AnyCA = p.Encrypted && auth.TLS.AcceptsAnyCA()
	if auth.SASL == nil {
		return p
	}
	for _, m := range auth.SASL.Mechanisms {
		o, bearer := auth.SASL.OAuth, m.Name == "OAUTHBEARER"
		p.Cleartext = p.Cleartext || bearer || m.Name == "PLAIN"
		p.AnyToken = p.AnyToken || bearer && (o.KeySetURL == "" || o.Issuer == "" || len(o.Audiences) == 0)
	}
	return p
}

func countOpenACLs(acls *acl.Set) (open int) {
	for b := range acls.All() {
		if b.Permission == acl.Allow && b.Type == acl.Cluster &&
			(b.Principal == acl.WildcardPrincipal || b.Principal == protocol.AnonymousPrincipal) &&
			slices.Contains([]acl.Operation{acl.All, acl.Alter, acl.AlterConfigs}, b.Operation) {
			open++
		}
	}
	return open
}

func countGroupACLs(acls *acl.Set) (n int) {
	for b := range acls.All() {
		if b.HasGroupPrincipal() {
			n++
		}
	}
	return n
}

// secretFiles lists the files with keys and passwords. The list may contain an empty name.
func secretFiles(c *config.Broker, listeners map[string]config.ListenerSecurity) []string {
	files := append([]string{c.Cluster.TLSKey, c.Cluster.GossipKeyFile}, c.SecretFiles...)
	for _, l := range listeners {
		if l.TLS != nil {
			files = append(files, cmp.Or(l.TLS.KeyFile, l.TLS.KeyStore))
		}
		if l.SASL != nil {
			files = append(files, l.SASL.JAASFile)
		}
	}
	slices.Sort(files)
	return slices.Compact(files)
}
