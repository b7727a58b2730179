package group

// ProtocolType is what kind of members the group has or had last: "consumer" for consumers, empty if it never had any.
func (g *Group) ProtocolType() string {
	if g.runner.members != nil {
		return g.runner.typ.String()
	}
	return g.classic.protocolType
}

// Description is a group in a DescribeGroups response.
type Description struct {
	State        State
	ProtocolType string
	Protocol     string // empty unless Stable, like the metadata of the members
	Generation   int32
	Leader       string
	Members      []MemberDescription // by member id
}

// MemberDescription is a member in a DescribeGroups response.
type MemberDescription struct {
	MemberID   string
	InstanceID string
	ClientID   string
	ClientHost string
	Metadata   []byte
	Assignment []byte
}

// Describe describes the group as it stands.
func (g *Group) Describe() Description {
	c := &g.classic
	d := Description{State: g.State(), ProtocolType: c.protocolType, Generation: c.generation, Leader: c.leader}
	if c.state == Stable {
		d.Protocol = c.protocol
	}
	for _, m := range c.sortedMembers() {
		md := MemberDescription{
			MemberID: m.id, InstanceID: m.instanceID, ClientID: m.client.id, ClientHost: m.client.host, Assignment: m.assignment,
		}
		if c.state == Stable {
			md.Metadata = m.metadata(c.protocol)
		}
		d.Members = append(d.Members, md)
	}
	return d
}
