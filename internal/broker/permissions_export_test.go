package broker

import "github.com/karstlog/karst/internal/security/acl"

// PermissionsOf gives the external tests a row of the permissions table. The name is empty if there is
// none.
func PermissionsOf(key int16) (name string, needs map[acl.ResourceType]acl.Operation) {
	return permissions[key].name, permissions[key].needs
}
