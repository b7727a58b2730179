package ops

import "github.com/karstlog/karst/security/acl"

// Permissions lists the permitted operations by resource type.
type Permissions map[acl.ResourceType][]acl.Operation

// Roles are bundles of operations. The producer and the consumer are those of kafka-acls.
var Roles = map[string]Permissions{
	"producer": {acl.Topic: {acl.Write, acl.Describe, acl.Create}, acl.TransactionalID: {acl.Write, acl.Describe}},
	"consumer": {acl.Topic: {acl.Read, acl.Describe}, acl.Group: {acl.Read}},
	"admin": {
		acl.Topic: {acl.All}, acl.Group: {acl.All}, acl.Cluster: {acl.All}, acl.TransactionalID: {acl.All},
		acl.DelegationToken: {acl.All}, acl.User: {acl.All},
	},
}
