package clustercmd

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/configload"
	"github.com/karstlog/karst/internal/util/configprovider"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/properties"
)

const (
	// installDir is where karst-configure puts a host's files.
	installDir = "/etc/karst/certs"
	// hostPlaceholder is replaced by each host's first name in the shared settings.
	hostPlaceholder = "{host}"
	settingsHeading = "# Written by `kctl cluster setup`. Change the shared settings instead: " +
		"the next copy replaces this file.\n"
)

// hostPlan is the plan of one host's directory.
type hostPlan struct {
	*host
	dir, status string
	addr        string            // where the profile connects
	files       map[string][]byte // server.properties and the operator's files that it references
	changed     []string          // the settings that differ from those before this run
	uncovered   []string          // advertised names that the host's certificate would not cover
}

// isSetBySetup reports whether setup derives a setting from the hosts or the secrets, in which case
// the shared settings must not contain it.
func isSetBySetup(name string) bool {
	return slices.Contains([]string{
		"node.id", "broker.id", "broker.rack", "karst.store.key", "karst.admin.user", "karst.admin.password",
		"karst.gossip.addr",
	}, name) || isBootstrapSetting(name)
}

// isBootstrapSetting reports whether a setting controls how a starting broker joins or bootstraps
// its cluster.
func isBootstrapSetting(name string) bool {
	return name == "karst.join" || strings.HasPrefix(name, "karst.bootstrap")
}

func parseSettings(file, text string) ([]properties.Property, error) {
	lines, err := properties.Parse(text)
	if err != nil {
		return nil, ui.InputError(file, err)
	}
	return lines, nil
}

func (u *setup) planBrokers(file string) error {
	if file != "-" && !exists(file) {
		return exit.Usagef("settings file %s not found. For an existing cluster, change to the directory in which "+
			"you first ran `kctl cluster setup`. For a new cluster, create the file with the settings shared by all "+
			"brokers, such as karst.store and karst.notify.url", file)
	}
	shared, err := u.s.ReadText(file)
	if err != nil {
		return err
	}
	for _, h := range u.members() {
		b, err := u.planBroker(h, file, strings.ReplaceAll(string(shared), hostPlaceholder, h.name()))
		if err != nil {
			return err
		}
		if slices.ContainsFunc(u.brokers, func(other *hostPlan) bool { return other.addr == b.addr }) {
			return exit.Usagef("with the settings in %s, several brokers would advertise %s; use the placeholder %s "+
				"for the host name", file, b.addr, hostPlaceholder)
		}
		u.brokers = append(u.brokers, b)
	}
	return u.checkAdvertisedNames(file)
}

// checkAdvertisedNames rejects a new cluster whose clients could not verify its certificates. An
// existing cluster gets only a warning, so that its certificates can still be renewed.
func (u *setup) checkAdvertisedNames(file string) error {
	var names, args []string
	for _, b := range u.brokers {
		if len(b.uncovered) > 0 {
			arg := strings.Join(slices.Concat(b.Names, b.uncovered), ",") + "=" + b.Zone
			names, args = append(names, b.uncovered...), append(args, humanize.ShellQuote(strings.TrimSuffix(arg, "=")))
		}
	}
	if len(names) == 0 {
		return nil
	}
	problem := fmt.Sprintf("the settings in %s make the brokers advertise host names that are not in their "+
		"certificates: %s. Clients that verify host names will fail to connect", file, strings.Join(names, ", "))
	fix := "to add the names to the certificates, run `kctl cluster setup` again and specify " + strings.Join(args, " ")
	if u.origin == newCluster {
		return &exit.Error{Status: exit.Usage, Text: problem, Advice: fix}
	}
	u.s.Warn("%s; %s", problem, fix)
	return nil
}

func (u *setup) planBroker(h *host, file, text string) (*hostPlan, error) {
	lines, err := parseSettings(file, text)
	if err != nil {
		return nil, err
	}
	values, written := map[string]string{}, map[string]string{}
	for _, p := range lines {
		if isSetBySetup(p.Name) {
			return nil, exit.Usagef("%s:%d: remove %s, which is set automatically from the host list and the files in %s",
				file, p.Line, p.Name, u.dir)
		}
		values[p.Name], written[p.Name] = strings.TrimSpace(p.Value), p.Raw
	}
	sets := secretPlaceholders(values)
	for name, value := range u.defaults(h, values) {
		if own, given := values[name]; !given {
			values[name], written[name], sets = value, value, append(sets, name+"="+value)
		} else if own == "" {
			return nil, exit.Usagef("%s: %s is empty; set a value, or remove the line", file, name)
		}
	}
	out := []byte(settingsHeading)
	for _, name := range slices.Sorted(maps.Keys(written)) {
		out = append(out, name+"="+written[name]+"\n"...)
	}
	b := &hostPlan{host: h, dir: u.path(h.name()), files: map[string][]byte{settingsFile: out}}
	if err := u.checkNothingLost(h, values, file); err != nil {
		return nil, err
	}
	if err := u.validate(b, file, text, sets); err != nil {
		return nil, err
	}
	b.changed = u.changedSettings(h, values)
	return b, b.addNamedFiles(values, filepath.Dir(file))
}

// defaults returns the settings that a host gets unless the shared settings override them.
//
// On every host, karst.bootstrap.expect counts all current hosts, not only those of the first run.
// A new cluster is therefore bootstrapped only if all of them are empty, and a replacement host
// waits for the others however long they are down.
func (u *setup) defaults(h *host, shared map[string]string) map[string]string {
	var join []string
	for _, m := range u.members() {
		join = append(join, net.JoinHostPort(m.name(), strconv.Itoa(config.DefaultGossipPort)))
	}
	d := map[string]string{
		"node.id": strconv.Itoa(h.ID), "karst.data": "/var/lib/karst", "karst.memory.limit": "1GiB",
		"karst.join": strings.Join(join, ","), "karst.bootstrap.expect": strconv.Itoa(len(join)),
		"listeners":       "SASL_SSL://" + net.JoinHostPort(h.name(), "9092"),
		"karst.http.addr": "https://" + net.JoinHostPort(h.name(), "9644"),
		"karst.store.key": path.Join(installDir, storeKey),
	}
	secure, _ := properties.Parse(strings.ReplaceAll(brokerPropertiesTemplate, "DIR", installDir)) // the text is valid
	for _, p := range secure {
		d[p.Name] = p.Value
	}
	if h.Zone != "" {
		d["broker.rack"] = h.Zone
	}
	if shared["karst.store"] != "" {
		d["karst.backup"] = "true"
	}
	// On Debian, a machine's own name resolves to a loopback address. A broker listens on all
	// interfaces instead only if it joins other brokers, so a single host needs explicit settings.
	if len(join) == 1 && shared["listeners"] == "" && net.ParseIP(h.name()) == nil && !configload.IsLoopback(h.name()) {
		d["advertised.listeners"], d["listeners"], d["karst.http.addr"] = d["listeners"], "SASL_SSL://:9092", "https://:9644"
		d["karst.cluster.advertise"] = net.JoinHostPort(h.name(), strconv.Itoa(config.DefaultClusterPort))
	}
	return d
}

// secretPlaceholders returns a placeholder setting, as NAME=VALUE, for each secret that a config
// provider resolves on the broker's host, so that the other settings can be validated here. The
// placeholder is valid both as a password and as a URL.
func secretPlaceholders(shared map[string]string) (sets []string) {
	for name, value := range shared {
		o, _ := config.Lookup(config.ScopeBroker, name)
		if o.Sensitive && shared[configprovider.ProvidersSetting] != "" && strings.HasPrefix(value, "${") {
			sets = append(sets, name+"=https://secret.of.a.config.provider.invalid")
		}
	}
	return sets
}

// validate checks the shared settings in text and the overrides in sets, as the broker will at its
// first startup. It sets b.addr, the address at which the first admin can authenticate, and
// b.uncovered.
func (u *setup) validate(b *hostPlan, file, text string, sets []string) error {
	loaded, err := configload.Load(configload.Options{
		File: file, Sets: sets, Strict: true, ValidateOnly: true, TargetHost: b.name(),
		ReadFile: func(name string) ([]byte, error) {
			if name == file {
				return []byte(text), nil
			}
			return os.ReadFile(name)
		},
	})
	if err != nil {
		return &exit.Error{
			Status: exit.Usage, Text: err.Error(), Advice: "run `kctl config explain KEY` to see the valid values of a setting",
		}
	}
	for _, w := range loaded.Warnings {
		u.s.WarnOnce("%s", w)
	}
	if limit := loaded.Broker.Process.MemoryLimit; limit > 0 && limit < 1<<20 {
		return exit.Usagef("%s: karst.memory.limit is %d bytes; add a unit, such as 2GiB", file, limit)
	}
	if loaded.Broker.Store.URL == "" {
		u.s.WarnOnce("%s does not set karst.store, so the cluster will not create backups", file)
	}
	for _, l := range loaded.Broker.Advertised {
		listenerAuth := loaded.Broker.Security[l.Name]
		if listenerAuth.TLS == nil {
			continue
		}
		if listenerAuth.SASL != nil {
			b.addr = cmp.Or(b.addr, l.Addr())
		}
		generated := listenerAuth.TLS.KeyStore == path.Join(installDir, "listener.pem")
		if generated && !b.certificateCovers(l.Host) && !slices.Contains(b.uncovered, l.Host) {
			b.uncovered = append(b.uncovered, l.Host)
		}
	}
	if b.addr == "" {
		return exit.Usagef("%s: listeners must include a SASL_SSL listener on which the admin user can authenticate",
			file)
	}
	return nil
}

// changedSettings returns the names of the changed settings, which require a running broker to
// restart. It records a change as a loss if the cluster would stay healthy but stop creating
// backups or sending alerts.
func (u *setup) changedSettings(h *host, values map[string]string) []string {
	before := h.adopted
	if before == nil {
		before, _ = u.readSettings(u.path(h.name(), settingsFile)) // a new host has none
	}
	if old := before["karst.store"]; old != "" && old != values["karst.store"] {
		u.losses = append(u.losses, "karst.store is being changed or removed, so the brokers will lose their backups "+
			"and tiered records")
	}
	if before["karst.notify.url"] != "" && values["karst.notify.url"] == "" {
		u.losses = append(u.losses, "karst.notify.url is being removed, so the brokers will stop sending alerts")
	}
	names := slices.AppendSeq(slices.Collect(maps.Keys(before)), maps.Keys(values))
	return slices.DeleteFunc(names, func(name string) bool {
		return len(before) == 0 || before[name] == values[name] || isBootstrapSetting(name)
	})
}

// addNamedFiles reads from dir the operator's own files that the settings refer to under
// installDir, such as the CA certificate of the object store.
func (b *hostPlan) addNamedFiles(values map[string]string, dir string) (err error) {
	for setting, value := range values {
		name := path.Base(value)
		if path.Dir(value) != installDir || isReservedName(name) {
			continue
		}
		if b.files[name], err = os.ReadFile(filepath.Join(dir, name)); err != nil {
			return exit.Usagef("cannot read the file %s that %s refers to: %s; put the file next to the shared "+
				"settings file, so that it can be copied to the hosts", name, setting, err)
		}
	}
	return nil
}
