package kafkatools

import (
	"context"
	"encoding/base64"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/aclrules"
)

const tokenDate = "2006-01-02T15:04"

func tokensTool() Tool {
	return Tool{
		name: "kafka-delegation-tokens", usage: "create, renew, expire and describe delegation tokens (Kafka-compatible)",
		options: commonOptions([]toolOption{
			{"create", switchOption, "create a token"},
			{"renew", switchOption, "renew a token"},
			{"expire", switchOption, "expire a token"},
			{"describe", switchOption, "list the tokens of --owner-principal, or all tokens that you can view"},
			{"owner-principal", valueOption, "`PRINCIPAL` that owns the token"},
			{"renewer-principal", valueOption, "`PRINCIPAL` that may renew the token"},
			{"max-life-time-period", valueOption, "maximum lifetime in `MILLISECONDS`; -1: the broker's limit"},
			{"renew-time-period", valueOption, "renew the token for `MILLISECONDS` from now; -1: the broker's default"},
			{"expiry-time-period", valueOption, "expire the token `MILLISECONDS` from now; -1: immediately"},
			{"hmac", valueOption, "the token's `HMAC` in base64"},
		}...),
		examples: []string{
			"kctl kafka-delegation-tokens --bootstrap-server localhost:9092 --create --max-life-time-period -1",
			"kctl kafka-delegation-tokens --bootstrap-server localhost:9092 --describe --owner-principal User:app",
		},
		run: func(a *toolCall) error {
			return a.dispatch(subcommands{
				"create": createToken, "renew": changeToken, "expire": changeToken, "describe": describeTokens,
			})
		},
	}
}

// requiredPeriod reads milliseconds. Scripts write the largest long for "as long as possible", which overflows a duration.
func (a *toolCall) requiredPeriod(option string) (time.Duration, error) {
	ms, err := requiredNumber[int64](a, option)
	return time.Duration(min(max(ms, -1), math.MaxInt64/int64(time.Millisecond))) * time.Millisecond, err
}

func createToken(ctx context.Context, a *toolCall, l *admin.Client) (err error) {
	req := kadm.CreateDelegationToken{Renewers: aclrules.TokenPrincipals(a.trimmedValues("renewer-principal")...)}
	if req.MaxLifetime, err = a.requiredPeriod("max-life-time-period"); err != nil {
		return err
	}
	if owners := aclrules.TokenPrincipals(a.trimmedValues("owner-principal")...); len(owners) > 0 {
		req.Owner = &owners[0]
		if len(owners) > 1 {
			a.s.Warn("a token has one owner, so only the first --owner-principal has an effect")
		}
	}
	a.print("Calling create token operation with renewers :%s , max-life-time-period :%s",
		principalList(req.Renewers), a.value("max-life-time-period"))
	token, err := l.Admin.CreateDelegationToken(ctx, req)
	if err != nil {
		return err
	}
	a.print("Created delegation token with tokenId : %s", token.TokenID)
	printTokens(a, token)
	return nil
}

func changeToken(ctx context.Context, a *toolCall, l *admin.Client) error {
	action, option, change := "expire", "expiry-time-period", l.Admin.ExpireDelegationToken
	if a.has("renew") {
		action, option, change = "renew", "renew-time-period", l.Admin.RenewDelegationToken
	}
	period, err := a.requiredPeriod(option)
	if err != nil {
		return err
	}
	hmac, err := base64.StdEncoding.DecodeString(a.value("hmac"))
	if err != nil || len(hmac) == 0 {
		return exit.Usagef("--hmac requires the token's HMAC in base64")
	}
	a.print("Calling %s token operation with hmac :[hidden] , %[1]s-time-period :%s", action, a.value(option))
	expiry, err := change(ctx, hmac, period)
	if err == nil {
		a.print("Completed %s operation. New expiry date : %s", action, expiry.Local().Format(tokenDate))
	}
	return err
}

func describeTokens(ctx context.Context, a *toolCall, l *admin.Client) error {
	owners := aclrules.TokenPrincipals(a.trimmedValues("owner-principal")...)
	if len(owners) == 0 {
		a.print("Calling describe token operation for current user.")
	} else {
		a.print("Calling describe token operation for owners: %s", principalList(owners))
	}
	tokens, err := l.Admin.DescribeDelegationTokens(ctx, owners...)
	if err != nil {
		return err
	}
	fmt.Fprintf(a.s.Out, "Total number of tokens : %d", len(tokens))
	printTokens(a, tokens...)
	return nil
}

func principalList(list []kadm.Principal) string {
	return "[" + ui.EscapeControlChars(strings.Join(aclrules.PrincipalNames(list...), ", ")) + "]"
}

func printTokens(a *toolCall, tokens ...kadm.DelegationToken) {
	const row = "\n%-15s %-30s %-15s %-15s %-25s %-15s %-15s %-15s"
	date := func(t time.Time) string { return t.Local().Format(tokenDate) }
	a.print(row, "TOKENID", "HMAC", "OWNER", "REQUESTER", "RENEWERS", "ISSUEDATE", "EXPIRYDATE", "MAXDATE")
	for _, t := range tokens {
		names := aclrules.PrincipalNames(t.Owner, t.TokenRequesterPrincipal)
		a.print(row, t.TokenID, base64.StdEncoding.EncodeToString(t.HMAC), names[0], names[1], principalList(t.Renewers),
			date(t.IssueTimestamp), date(t.ExpiryTimestamp), date(t.MaxTimestamp))
	}
}
