package sasl

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/karstlog/karst/internal/security/certs/certstest"
)

func signedBy(algorithm jose.SignatureAlgorithm, key any, id string) string {
	with := jose.SigningKey{Algorithm: algorithm, Key: jose.JSONWebKey{Key: key, KeyID: id}}
	signer := certstest.Must(jose.NewSigner(with, nil))
	return certstest.Must(certstest.Must(signer.Sign([]byte("{}"))).CompactSerialize())
}

func TestJWKSVariantsAcceptedByKafkaAreParsed(t *testing.T) {
	key := certstest.Must(rsa.GenerateKey(rand.Reader, 2048))
	plain, standard := base64.RawURLEncoding.EncodeToString, base64.StdEncoding.EncodeToString
	withN := func(n string) string { return fmt.Sprintf(`"kty":"RSA","e":"AQAB","n":%q`, n) }
	n, token := key.N.Bytes(), signedBy(jose.RS256, key, "k")

	var short *ecdsa.PrivateKey // its x begins with a zero byte
	var point []byte
	for len(point) == 0 || point[1] != 0 {
		short = certstest.Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
		point = certstest.Must(short.PublicKey.Bytes())
	}
	edwards := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))

	for name, c := range map[string]struct{ members, token string }{
		"padding":           {withN(base64.URLEncoding.EncodeToString(n)), token},
		"standard alphabet": {withN(standard(n)), token},
		"line breaks":       {withN(standard(n[:48]) + "\r\n" + standard(n[48:])), token},
		"sign byte":         {withN(plain(append([]byte{0}, n...))), token},
		"padded x5t":        {withN(plain(n)) + `,"x5t":"` + standard(n[:20]) + `"`, token},
		"unused members":    {withN(plain(n)) + `,"x5c":["?"],"x5u":"%","x5t#S256":"AA","d":7,"use":null`, token},
		"another alg":       {withN(plain(n)) + `,"alg":"RSA"`, token},
		"EC coordinates of other lengths": {
			fmt.Sprintf(`"kty":"EC","crv":"P-256","x":%q,"y":%q`, standard(point[2:33]), plain(append([]byte{0}, point[33:]...))),
			signedBy(jose.ES256, short, "k"),
		},
		"Ed25519": {
			`"kty":"OKP","crv":"Ed25519","x":"` + standard(edwards[ed25519.SeedSize:]) + `"`, signedBy(jose.EdDSA, edwards, "k"),
		},
	} {
		o := KeySetOptions{File: certstest.WriteTempFile(t, `{"keys":[{"kid":"k",`+c.members+`}]}`)}
		keys, err := OpenKeySet(t.Context(), o, slog.New(slog.DiscardHandler))
		if err == nil {
			_, err = keys.Verify(t.Context(), c.token)
		}
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func keyText(p *certstest.KeyPair, id string) string {
	return string(certstest.Must(jose.JSONWebKey{Key: p.Key.Public(), KeyID: id}.MarshalJSON()))
}

func TestSkippedSigningKeyIsLoggedOnce(t *testing.T) {
	const broken, sealing = `{"kid":"new","kty":"RSA","n":"?","e":"AQAB"}`, `{"kid":"sealing","use":"enc"}`
	var log bytes.Buffer
	open := func(keys ...string) (*KeySet, error) {
		o := KeySetOptions{File: certstest.WriteTempFile(t, `{"keys":[`+strings.Join(keys, ",")+`]}`)}
		return OpenKeySet(t.Context(), o, slog.New(slog.NewTextHandler(&log, nil)))
	}
	certstest.Must(open(keyText(certstest.NewCA("old"), "old"), broken, sealing)).refresh(t.Context())
	const reason = "its n field is missing or not valid base64"
	if text := log.String(); strings.Count(text, "\n") != 1 || !strings.Contains(text, `kid=new err="`+reason) {
		t.Errorf("the log: %s", text)
	}
	if _, err := open(sealing, broken); !strings.Contains(fmt.Sprint(err), `key "new" because `+reason) {
		t.Errorf("without a usable key: %v", err)
	}
}

func TestUnknownSigningKeyWaitsForOneJWKSFetch(t *testing.T) {
	old, renewed := certstest.NewCA("old"), certstest.NewCA("new")
	file := certstest.WriteTempFile(t, `{"keys":[`+keyText(old, "1")+`]}`)
	synctest.Test(t, func(t *testing.T) {
		keys := certstest.Must(OpenKeySet(t.Context(), KeySetOptions{File: file}, slog.New(slog.DiscardHandler)))
		keys.o.Refresh = time.Hour // as for a URL
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { keys.Run(ctx) })
		// authenticateMany returns how long several concurrent clients with one token take, and how
		// many fetches they cause.
		authenticateMany := func(by *certstest.KeyPair, id string, want error) (time.Duration, int64) {
			start, before, token := time.Now(), keys.fetches.Load(), signedBy(jose.ES256, by.Key, id)
			var clients sync.WaitGroup
			for range 5 {
				clients.Go(func() {
					if _, err := keys.Verify(t.Context(), token); !errors.Is(err, want) {
						t.Errorf("key %s: %v, want %v", id, err, want)
					}
				})
			}
			clients.Wait()
			return time.Since(start), keys.fetches.Load() - before
		}
		if took, fetches := authenticateMany(old, "1", nil); took != 0 || fetches != 0 {
			t.Errorf("a known key: %v, %d fetches", took, fetches)
		}
		certstest.ReplaceViaSymlink(t, file, `{"keys":[`+keyText(renewed, "2")+`]}`)
		if took, fetches := authenticateMany(renewed, "2", nil); took != minFetchInterval || fetches != 1 {
			t.Errorf("a new key: %v, %d fetches", took, fetches)
		}
		if took, fetches := authenticateMany(old, "1", ErrUnknownKey); took != minFetchInterval || fetches != 1 {
			t.Errorf("a removed key: %v, %d fetches", took, fetches)
		}
		stop()
		running.Wait()
		if took, _ := authenticateMany(old, "1", ErrUnknownKey); took != fetchTimeout {
			t.Errorf("without an end of the fetch: %v", took)
		}
	})
}
