package kafkatools

import (
	"cmp"
	"crypto/rand"
	"encoding/base64"
	"strconv"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/security/firstusers"
	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

var (
	scramArgument = lazyregexp.New(`^([\w-]+)=\[(.*)\]$`)
	scramField    = lazyregexp.New(`^\s*(name|password|saltedpassword|salt|iterations)=(?:"(.*?)"|([^,]*))(?:,|$)`)

	// errScramSyntax does not quote the argument, which holds a password.
	errScramSyntax = exit.Usagef("--add-scram: expected SCRAM-SHA-256 or SCRAM-SHA-512, followed by " +
		"=[name=NAME,password=SECRET]; the other fields are iterations, salt (base64) and saltedpassword (base64)")
)

// parseScramUser reads one value of --add-scram.
func parseScramUser(text string) (firstusers.User, error) {
	parts := scramArgument().FindStringSubmatch(strings.TrimSpace(text))
	if parts == nil {
		return firstusers.User{}, errScramSyntax
	}
	fields := map[string]string{}
	for rest := parts[2]; rest != ""; {
		f := scramField().FindStringSubmatch(rest)
		if f == nil {
			return firstusers.User{}, errScramSyntax
		}
		fields[f[1]], rest = f[2]+f[3], rest[len(f[0]):]
	}
	m, known := scram.ParseMechanism(parts[1])
	if !known || fields["name"] == "" {
		return firstusers.User{}, errScramSyntax
	}
	credential, err := scramCredential(m, fields)
	return firstusers.User{Name: fields["name"], Credentials: []scram.Credential{credential}}, err
}

func scramCredential(m scram.Mechanism, fields map[string]string) (scram.Credential, error) {
	iterations, err := strconv.ParseInt(cmp.Or(fields["iterations"], strconv.Itoa(scram.MinIterations)), 10, 32)
	salt, saltErr := base64.StdEncoding.DecodeString(fields["salt"])
	salted, saltedErr := base64.StdEncoding.DecodeString(fields["saltedpassword"])
	switch password := fields["password"]; {
	case cmp.Or(err, saltErr, saltedErr) != nil, (password == "") == (len(salted) == 0):
		return scram.Credential{}, errScramSyntax
	case password == "":
		return scram.FromSaltedPassword(m, salted, salt, int32(iterations))
	case len(salt) > 0:
		return scram.DeriveCredential(m, password, salt, int32(iterations))
	default:
		return scram.NewCredential(m, password, int32(iterations), rand.Reader)
	}
}
