package metadata

import (
	"fmt"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/scram"
)

func (c SCRAMCredential) toProto() *PbSecurityRecord {
	return &PbSecurityRecord{Kind: &PbSecurityRecord_Credential{&PbSCRAMCredential{
		User: c.User, Mechanism: int32(c.Mechanism), Iterations: c.Iterations, Salt: c.Salt, StoredKey: c.StoredKey, ServerKey: c.ServerKey,
	}}}
}

func (a ACL) toProto() *PbSecurityRecord {
	return &PbSecurityRecord{Kind: &PbSecurityRecord_Acl{&PbACL{
		ResourceType: int32(a.Type), ResourceName: a.Name, PatternType: int32(a.Pattern),
		Principal: a.Principal, Host: a.Host, Operation: int32(a.Operation), Permission: int32(a.Permission),
	}}}
}

func (q Quota) toProto() *PbSecurityRecord {
	name := func(n QuotaName) *PbQuotaName { return &PbQuotaName{Scope: int32(n.Scope), Name: n.Name} }
	return &PbSecurityRecord{Kind: &PbSecurityRecord_Quota{&PbQuota{
		User: name(q.Entity.User), ClientId: name(q.Entity.ClientID), Ip: name(q.Entity.IP), Key: q.Key, Value: q.Value,
	}}}
}

func (t DelegationToken) toProto() *PbSecurityRecord {
	return &PbSecurityRecord{Kind: &PbSecurityRecord_Token{&PbDelegationToken{
		Id: t.ID, Owner: t.Owner, Requester: t.Requester, Renewers: t.Renewers,
		IssuedMillis: t.IssuedMillis, ExpiresMillis: t.ExpiresMillis, MaxMillis: t.MaxMillis,
	}}}
}

func recordFromProto(p *PbSecurityRecord) (SecurityRecord, error) {
	switch k := p.GetKind().(type) {
	case *PbSecurityRecord_Credential:
		c := k.Credential
		return SCRAMCredential{c.GetUser(), scram.Credential{
			Mechanism: scram.Mechanism(c.GetMechanism()), Iterations: c.GetIterations(),
			Salt: c.GetSalt(), StoredKey: c.GetStoredKey(), ServerKey: c.GetServerKey(),
		}}, rejectUnknownFields(p, c)
	case *PbSecurityRecord_Acl:
		a := k.Acl
		return ACL{
			Type: acl.ResourceType(a.GetResourceType()), Name: a.GetResourceName(), Pattern: acl.PatternType(a.GetPatternType()),
			Principal: a.GetPrincipal(), Host: a.GetHost(),
			Operation: acl.Operation(a.GetOperation()), Permission: acl.Permission(a.GetPermission()),
		}, rejectUnknownFields(p, a)
	case *PbSecurityRecord_Quota:
		q := k.Quota
		name := func(n *PbQuotaName) QuotaName { return QuotaName{Scope: QuotaScope(n.GetScope()), Name: n.GetName()} }
		entity := QuotaEntity{User: name(q.GetUser()), ClientID: name(q.GetClientId()), IP: name(q.GetIp())}
		return Quota{entity, q.GetKey(), q.GetValue()}, rejectUnknownFields(p, q, q.GetUser(), q.GetClientId(), q.GetIp())
	case *PbSecurityRecord_Token:
		t := k.Token
		return DelegationToken{
			ID: t.GetId(), Owner: t.GetOwner(), Requester: t.GetRequester(), Renewers: t.GetRenewers(),
			IssuedMillis: t.GetIssuedMillis(), ExpiresMillis: t.GetExpiresMillis(), MaxMillis: t.GetMaxMillis(),
		}, rejectUnknownFields(p, t)
	}
	return nil, &CorruptError{"unknown type of security record"}
}

func (c AlterSecurity) toProto() *PbAlterSecurity {
	list := func(records []SecurityRecord) (out []*PbSecurityRecord) {
		for _, r := range records {
			out = append(out, r.toProto())
		}
		return out
	}
	return &PbAlterSecurity{Put: list(c.Put), Delete: list(c.Delete), IfPresent: list(c.IfPresent), IfAbsent: list(c.IfAbsent)}
}

func alterSecurityFromProto(p *PbAlterSecurity) (Command, error) {
	failed := rejectUnknownFields(p)
	list := func(records []*PbSecurityRecord) (out []SecurityRecord) {
		for _, p := range records {
			r, err := recordFromProto(p)
			out, failed = append(out, r), firstError(failed, err)
		}
		return out
	}
	c := AlterSecurity{list(p.GetPut()), list(p.GetDelete()), list(p.GetIfPresent()), list(p.GetIfAbsent())}
	return c, failed
}

func featureFromProto(bits uint32) (Feature, error) {
	if Feature(bits)&^allFeatures != 0 {
		return 0, &CorruptError{fmt.Sprintf("unknown feature flags %#x, probably written by a broker "+
			"of a newer release", bits)}
	}
	return Feature(bits), nil
}

// writeSecurity writes nothing until a feature is used.
func (s *snapshotWriter) writeSecurity(sec *Security) {
	if sec.used != 0 {
		s.writeRecord(&PbSnapshotRecord{Kind: &PbSnapshotRecord_Features{uint32(sec.used)}})
	}
	for _, r := range sec.records() {
		s.writeRecord(&PbSnapshotRecord{Kind: &PbSnapshotRecord_Security{r.toProto()}})
	}
}

func (s *snapshotReader) readFeatures(bits uint32) error {
	used, err := featureFromProto(bits)
	if err == nil {
		_, err = s.im.alterSecurity(AlterSecurity{}, used)
	}
	return err
}

func (s *snapshotReader) readSecurityRecord(p *PbSecurityRecord) error {
	r, err := recordFromProto(p)
	if err != nil {
		return err
	}
	if _, err := s.im.alterSecurity(AlterSecurity{Put: []SecurityRecord{r}}, r.feature()); err != nil {
		return &CorruptError{err.Error()}
	}
	return nil
}
