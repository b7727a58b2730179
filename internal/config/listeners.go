package config

import (
	"slices"
	"strconv"
	"strings"
)

// SecurityProtocols returns the valid protocols in listener.security.protocol.map.
func SecurityProtocols() []string { return []string{"PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"} }

// ParseListener parses [NAME://]HOST:PORT. The default name is PLAINTEXT, an empty host means every
// interface, and an IPv6 address must be in brackets. It does not set the security protocol.
func ParseListener(s string) (Listener, error) {
	bad := func(reason string) (Listener, error) {
		return Listener{}, &ValueError{Name: "listeners", Value: s, Reason: reason}
	}
	l := Listener{Name: "PLAINTEXT"}
	addr := strings.TrimSpace(s)
	if name, rest, ok := strings.Cut(addr, "://"); ok {
		if !isName(name) {
			return bad("A listener name can contain only letters, digits, '_', '-' and '.'")
		}
		l.Name, addr = strings.ToUpper(name), rest
	}
	i := strings.LastIndexByte(addr, ':')
	if i < 0 {
		return bad("Expected [NAME://]HOST:PORT")
	}
	port, err := strconv.ParseUint(addr[i+1:], 10, 16)
	if err != nil {
		return bad("The port must be a number from 0 to 65535")
	}
	l.Port = int32(port)
	l.Host = addr[:i]
	if inner, ok := strings.CutPrefix(l.Host, "["); ok {
		if l.Host, ok = strings.CutSuffix(inner, "]"); !ok || !strings.Contains(l.Host, ":") {
			return bad("An IPv6 address must be in brackets, such as [::1]:9092")
		}
		return l, nil
	}
	if strings.ContainsAny(l.Host, ":[]/ \t@?#,") {
		return bad("The host must be a host name or an IP address; an IPv6 address must be in brackets, such as [::1]:9092")
	}
	return l, nil
}

func isName(s string) bool {
	for _, r := range s {
		ok := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r == '_' || r == '-' || r == '.'
		if !ok {
			return false
		}
	}
	return s != ""
}

func joinHostPort(host string, port int32) string {
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	return host + ":" + strconv.Itoa(int(port))
}

// listeners reads listeners, advertised.listeners and listener.security.protocol.map into b.
func (p *brokerParser) listeners(b *Broker) {
	before := len(p.errs)
	protocols := p.protocolMap()
	controllers := p.controllerNames()
	advertised := p.parseListeners("advertised.listeners", controllers)
	b.Listeners = p.parseListeners("listeners", controllers)
	if len(p.errs) > before {
		return // incomplete lists cannot be compared
	}
	if !p.isSet("listeners") && len(advertised) > 0 {
		b.Listeners = withWildcardHost(advertised) // as Kafka's container images do
	}
	if len(b.Listeners) == 0 {
		p.conflict("listeners: at least one client listener is required", "listeners")
	}
	for i := range b.Listeners {
		l := &b.Listeners[i]
		l.Protocol = p.protocol(l.Name, protocols)
	}
	p.setAdvertised(b, advertised)
}

// controllerNames returns the names of Kafka's KRaft controller listeners, which do not serve
// clients.
func (p *brokerParser) controllerNames() []string {
	static := p.layers.Static
	roles := SplitList(static["process.roles"])
	if len(roles) > 0 && !slices.Contains(roles, "broker") {
		p.conflict("process.roles: controller-only nodes are not supported, because the brokers run the metadata "+
			"quorum; remove this node. On each broker, set process.roles=broker,controller and list the brokers in "+
			"controller.quorum.voters", "process.roles")
	}
	var names []string
	for _, n := range SplitList(static["controller.listener.names"]) {
		names = append(names, strings.ToUpper(n))
	}
	return names
}

// parseListeners parses an option that lists listeners, and leaves out the listeners whose names
// are in skip.
func (p *brokerParser) parseListeners(option string, skip []string) []Listener {
	var out []Listener
	for _, s := range p.list(option) {
		l, err := ParseListener(s)
		if err != nil {
			if bad, ok := err.(*ValueError); ok {
				bad.Name = option
			}
			p.fail(err)
			return nil
		}
		for _, o := range out {
			if o.Name == l.Name {
				p.conflict(option+": listener names must be unique, but "+l.Name+" is used more than once", option)
			}
			if option == "listeners" && o.Port == l.Port && o.Port != 0 && o.Host == l.Host {
				p.conflict(option+": two listeners use the same address "+l.Addr(), option)
			}
		}
		if !slices.Contains(skip, l.Name) {
			out = append(out, l)
		}
	}
	return out
}

func withWildcardHost(advertised []Listener) []Listener {
	var out []Listener
	for _, a := range advertised {
		a.Host = ""
		out = append(out, a)
	}
	return out
}

// protocolMap reads listener.security.protocol.map. It returns nil if that option is not set.
func (p *brokerParser) protocolMap() map[string]string {
	const option = "listener.security.protocol.map"
	if !p.isSet(option) {
		return nil
	}
	m := map[string]string{}
	for _, e := range p.list(option) {
		name, protocol, ok := strings.Cut(e, ":")
		name, protocol = strings.ToUpper(strings.TrimSpace(name)), strings.ToUpper(strings.TrimSpace(protocol))
		if !ok || !slices.Contains(SecurityProtocols(), protocol) {
			p.fail(&ValueError{Name: option, Value: e, Reason: "Expected NAME:PROTOCOL, where PROTOCOL is one of " +
				strings.Join(SecurityProtocols(), ", ")})
			return nil
		}
		m[name] = protocol
	}
	return m
}

// protocol returns a listener's security protocol. Without a map, a name that is not a protocol means PLAINTEXT with a
// warning, unless the name suggests TLS or SASL.
func (p *brokerParser) protocol(name string, m map[string]string) string {
	if proto, ok := m[name]; ok {
		return proto
	}
	if m == nil && slices.Contains(SecurityProtocols(), name) {
		return name
	}
	safer := strings.Contains(name, "SSL") || strings.Contains(name, "TLS") || strings.Contains(name, "SASL") ||
		strings.Contains(name, "SECURE")
	if m != nil || safer {
		p.conflict("listener.security.protocol.map has no entry for listener "+name+"; add "+name+
			":PLAINTEXT if the listener does not need TLS or authentication",
			"listener.security.protocol.map")
		return ""
	}
	p.warn("no security protocol is set for listener "+name+"; using PLAINTEXT", "listener.security.protocol.map")
	return "PLAINTEXT"
}

// setAdvertised chooses the advertised address of each listener.
func (p *brokerParser) setAdvertised(b *Broker, given []Listener) {
	for _, l := range b.Listeners {
		advertised := l
		if advertised.Host == "0.0.0.0" || advertised.Host == "::" {
			advertised.Host = ""
		}
		for _, a := range given {
			if a.Name == l.Name {
				advertised = Listener{Name: a.Name, Host: a.Host, Port: a.Port, Protocol: l.Protocol}
			}
		}
		if advertised.Host == "0.0.0.0" || advertised.Host == "::" {
			p.conflict("advertised.listeners: clients cannot connect to "+advertised.Host+"; specify a host that "+
				"clients can reach",
				"advertised.listeners")
		}
		b.Advertised = append(b.Advertised, advertised)
	}
	for _, a := range given {
		if !slices.ContainsFunc(b.Listeners, func(l Listener) bool { return l.Name == a.Name }) {
			p.conflict("advertised.listeners: listener "+a.Name+" is not defined; add "+
				withWildcardHost([]Listener{a})[0].String()+" to listeners",
				"advertised.listeners", "listeners")
		}
	}
}
