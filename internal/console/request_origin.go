package console

import (
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

var proxyHeaders = []string{"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-Ip"}

// proxied reports whether a request shows signs of having passed a proxy. By default nginx
// adds no header, but it speaks HTTP/1.0.
func proxied(r *http.Request) bool {
	return !r.ProtoAtLeast(1, 1) ||
		slices.ContainsFunc(proxyHeaders, func(name string) bool { return r.Header.Get(name) != "" })
}

// isLocalRequest reports whether a request comes from a program on this machine.
func isLocalRequest(r *http.Request) bool { return remoteHost(r).IsLoopback() && !proxied(r) }

func remoteHost(r *http.Request) netip.Addr {
	from, _ := netip.ParseAddrPort(r.RemoteAddr) // the zero value is not loopback, and matches no ACL's host
	return from.Addr().Unmap()
}

// overTLS reports whether the browser uses HTTPS, to this broker or to a proxy.
func overTLS(r *http.Request) bool {
	return r.TLS != nil || r.Header.Get("X-Forwarded-Proto") == "https"
}

func hostName(hostPort string) string {
	return strings.ToLower(strings.TrimSuffix((&url.URL{Host: hostPort}).Hostname(), "."))
}

// knownHost reports whether a request's Host header is acceptable. The check keeps out web pages
// that point a DNS name of their own at this broker (DNS rebinding).
func knownHost(r *http.Request, names []string) bool {
	host := hostName(r.Host)
	if _, err := netip.ParseAddr(host); err == nil || strings.HasSuffix("."+host, ".localhost") {
		return true
	}
	return slices.ContainsFunc(names, func(name string) bool { return hostName(name) == host })
}
