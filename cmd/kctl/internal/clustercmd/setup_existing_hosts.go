package clustercmd

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/configload"
)

// A manually configured broker is adopted from the file HOST.adopt, into which the operator has
// copied the broker's server.properties, followed by its environment variables. The file supplies
// the broker's ID and zone, and lets setup verify that the shared settings drop none of the
// broker's current settings.
const (
	adoptSuffix   = ".adopt"
	adoptionSteps = "follow docs/cluster.md#adopt-a-cluster, or use a different --dir for a new cluster"
	// anyValue is a placeholder for a value that is stored in a file on the broker's host.
	anyValue = "..."
)

// thirdPartyVariables maps environment variables of the AWS SDK and the Go runtime to the
// equivalent broker settings.
var thirdPartyVariables = map[string]string{
	"AWS_ACCESS_KEY_ID": "karst.store.access.key", "AWS_SECRET_ACCESS_KEY": "karst.store.secret.key",
	"AWS_ENDPOINT_URL": "karst.store.endpoint", "AWS_ENDPOINT_URL_S3": "karst.store.endpoint",
	"AWS_REGION": "karst.store.region", "AWS_DEFAULT_REGION": "karst.store.region",
	"GOMEMLIMIT": "karst.memory.limit",
}

func (u *setup) adopt(name string) error {
	file := u.path(name + adoptSuffix)
	if !exists(file) {
		return preconditionError("host "+name+" has certificates, but its settings file "+file+" is missing",
			"if that broker was decommissioned, move "+u.path(name)+" elsewhere; otherwise "+adoptionSteps)
	}
	old, err := u.readSettings(file)
	if err = cmp.Or(err, checkHostNames(name)); err != nil {
		return err
	}
	id, err := strconv.Atoi(cmp.Or(old["node.id"], old["broker.id"]))
	if err != nil || id < 0 || slices.ContainsFunc(u.Hosts, func(h *host) bool { return h.ID == id }) {
		return preconditionError(file+" does not contain a unique node.id",
			"check that the file contains the settings of "+name+", and set node.id to the broker ID shown by "+
				"`kctl cluster members`")
	}
	if old["karst.store"]+old["karst.store.key"] != "" && !exists(u.path(storeKey)) {
		return preconditionError(name+" uses an object store, but "+u.path(storeKey)+" is missing",
			"copy the brokers' key file (karst.store.key) to that path. Generate a new key only if the brokers "+
				"have none: openssl rand -base64 32")
	}
	u.Hosts = append(u.Hosts, &host{Names: []string{name}, ID: id, Zone: old["broker.rack"], adopted: old})
	return nil
}

// readSettings returns the broker settings that are defined by the properties and environment
// variables in a file.
func (u *setup) readSettings(file string) (map[string]string, error) {
	text, err := u.s.ReadText(file)
	if err != nil {
		return nil, err
	}
	lines, err := parseSettings(file, string(text))
	found := map[string]string{}
	for _, p := range lines {
		value := strings.TrimSpace(p.Value)
		option, ofFile := configload.OptionOfVariable(p.Name)
		switch foreign := thirdPartyVariables[p.Name]; {
		case ofFile:
			found[option] = anyValue
		case option != "":
			found[option] = cmp.Or(strings.Trim(value, `"'`), found[option])
		case foreign != "":
			found[foreign] = cmp.Or(found[foreign], strings.Trim(value, `"'`))
		default:
			found[p.Name] = value
		}
	}
	maps.DeleteFunc(found, func(name, _ string) bool {
		_, known := config.Lookup(config.ScopeBroker, name)
		return !known
	})
	return found, err
}

// checkNothingLost returns an error if an adopted host currently uses a setting that is missing
// from gets, its new settings, or that has a different value there.
func (u *setup) checkNothingLost(h *host, gets map[string]string, sharedFile string) error {
	var lost []string
	for _, name := range slices.Sorted(maps.Keys(h.adopted)) {
		value := h.adopted[name]
		if isSetBySetup(name) || value == gets[name] || value == anyValue && gets[name] != "" {
			continue
		}
		if o, _ := config.Lookup(config.ScopeBroker, name); o.IsSecretValue(value) {
			value = anyValue
		}
		lost = append(lost, name+"="+value)
	}
	if len(lost) == 0 {
		return nil
	}
	return preconditionError(fmt.Sprintf("%s uses settings that are missing from %s or have different values there: %s",
		h.name(), sharedFile, strings.Join(lost, ", ")),
		"to keep these settings, add them to "+sharedFile+"; to drop a setting, delete its lines from "+
			u.path(h.name()+adoptSuffix))
}
