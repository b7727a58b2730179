package broker

import (
	"testing"

	"github.com/karstlog/karst/internal/security/acl"
)

func TestHealthCheckPrincipalMayOnlyDescribe(t *testing.T) {
	g := &Authorizer{Policy: &acl.Policy{AllowIfNoACL: true}}
	for kind, operations := range operationsOf {
		for _, op := range operations {
			d := g.Decide(acl.Request{Principal: HealthCheckPrincipal, Operation: op, Type: acl.ResourceType(kind), Name: "a"})
			if d.Allowed != (op == acl.Describe || op == acl.DescribeConfigs) {
				t.Errorf("%v on %v: %+v", op, acl.ResourceType(kind), d)
			}
		}
	}
}
