package configload

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/configprovider"
	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/internal/util/properties"
	"github.com/karstlog/karst/internal/util/textfile"
)

// Besides the sensitive options, two kinds of values are secrets: those that came from a config
// provider, and those into which the operator has put a key or a password by mistake. Any check may
// quote a value, so the loader collects these and removes them from all its messages at the end.

const hidden = "[hidden]"

// minRedacted is the shortest text that is removed from messages. Shorter ones occur by chance.
const minRedacted = 4

// secrets is the part of a loader that resolves secrets and hides them in messages.
type secrets struct{ *loader }

// readSecrets resolves the secrets in the options with a listener prefix if ofListeners is set, and
// otherwise in all other options. The prefixed options are resolved later, because it depends on
// the listeners which of them a variable overrides.
func (l secrets) readSecrets(ofListeners bool) {
	r := l.resolver()
	if l.has(configprovider.ProvidersSetting) {
		l.markUsed(append(r.UsedSettings(), configprovider.ProvidersSetting)...)
	}
	for _, name := range l.names() {
		o, known := config.Lookup(config.ScopeBroker, name)
		if _, _, prefixed := config.CutListenerPrefix(name); !known || prefixed != ofListeners {
			continue
		}
		if l.has(configprovider.ProvidersSetting) {
			l.resolve(r, l.raw[name])
		}
		if !o.Sensitive && properties.ContainsSecret(l.raw[name].value) {
			l.reportMisplacedSecret(l.raw[name])
		}
	}
}

func (l secrets) resolver() configprovider.Resolver {
	return configprovider.Resolver{Settings: l.values(), Getenv: l.getenv, ReadFile: l.o.ReadFile}
}

// resolve replaces the references to config providers in a value.
func (l secrets) resolve(r configprovider.Resolver, s setting) {
	result, err := r.Resolve(s.value)
	if err == nil && strings.Contains(result.Literal, "${") {
		err = errors.New("a ${...} in the value does not refer to a provider in config.providers; use " +
			"${PROVIDER:PATH:KEY} or ${PROVIDER:KEY}")
	}
	if err != nil {
		variable := ownVariableOf(s.name) + "_FILE"
		l.reject(fmt.Errorf("%s: %w; fix this problem, or set %s to a file that contains the whole value",
			s.name, err, variable), s.name)
		l.Entries = append(l.Entries, ClassifiedSetting{Name: s.name, Value: hidden, Source: s.source})
		delete(l.raw, s.name) // or its text would cause further errors
	} else if len(result.Secrets) > 0 {
		s.value, s.secret = result.Value, true
		l.raw[s.name], l.secretTexts = s, append(l.secretTexts, result.Secrets...)
	}
}

// reportMisplacedSecret reports a secret that is found in the value of an option that is not marked
// sensitive.
func (l secrets) reportMisplacedSecret(s setting) {
	s.secret = true
	l.raw[s.name], l.secretTexts = s, append(l.secretTexts, s.value)
	switch {
	case strings.Contains(s.value, "PRIVATE KEY-----"):
		// No file has this name, and the error of opening it would print the key.
		l.rejectWith("the value contains a private key; put an inline key in ssl.keystore.key instead", s.name)
	case !strings.Contains(s.value, "://") || strings.Contains(s.value, "="):
		l.rejectIfNewBroker("the value appears to include another setting that contains a secret; check whether "+
			`the line ends with a backslash (\), which joins it to the next line`,
			s.name)
	}
}

var wordSeparators = lazyregexp.New(`[\s,;="'\\]+|://|@`)

// redactor returns a function that hides the secrets in a text. A message may quote a value in
// parts or in another letter case, so the function also looks for each word of a secret, ignoring
// case.
func (l secrets) redactor() func(string) string {
	var parts []string
	for _, secret := range l.secretTexts {
		for _, part := range append(wordSeparators().Split(secret, -1), strings.TrimSpace(secret)) {
			if _, isOption := config.Lookup(config.ScopeBroker, part); len(part) >= minRedacted && !isOption {
				parts = append(parts, part)
			}
		}
	}
	if len(parts) == 0 {
		return func(text string) string { return text }
	}
	slices.SortFunc(parts, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	return func(text string) string {
		for _, part := range parts {
			for _, spelling := range []string{part, strings.ToUpper(part), strings.ToLower(part)} {
				text = strings.ReplaceAll(text, spelling, "\x00")
			}
		}
		return strings.ReplaceAll(text, "\x00", hidden)
	}
}

// hideSecrets removes the secrets from all messages, and returns the errors joined.
func (l secrets) hideSecrets() error {
	l.redact = l.redactor()
	for i := range l.Warnings {
		l.Warnings[i].Text = l.redact(l.Warnings[i].Text)
	}
	for i := range l.Entries {
		l.Entries[i].Reason = l.redact(l.Entries[i].Reason)
	}
	for i, err := range l.errs {
		if text := l.redact(err.Error()); text != err.Error() {
			l.errs[i] = errors.New(text)
		}
	}
	return errors.Join(l.errs...)
}

func isSettingName(name string) bool {
	_, known := config.Lookup(config.ScopeBroker, name)
	_, old := retiredReason(name)
	return known || old && !properties.NameIncludesSecret(name)
}

// isKeyOfStoredData reports whether stored data depends on the exact bytes of a secret. Earlier
// releases treated a byte order mark as part of such a secret, so it must remain part of it:
// delegation tokens and the encrypted passwords of mirrors would otherwise stop working.
func isKeyOfStoredData(option string) bool {
	return option == "delegation.token.secret.key" || option == "karst.mirror.key"
}

func hasByteOrderMark(text string) bool { return textfile.HasByteOrderMark([]byte(text)) }

// valueOfFile returns the value in a file that holds nothing else, in any common text encoding and
// without trailing line breaks. A file that is not text is not decoded.
func valueOfFile(option string, content []byte) string {
	if text, err := textfile.DecodeText(content); err == nil && !isKeyOfStoredData(option) {
		content = text
	}
	return strings.TrimRight(string(content), "\r\n")
}
