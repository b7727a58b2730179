// Package provider creates an object store client from a broker's settings. It chooses the backend,
// a directory or an S3 bucket, and loads the encryption keys and certificates.
package provider

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"strings"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/s3"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/textfile"
)

// Open returns a client for the object store that c describes. It reads the key and certificate
// files that c names, but makes no request. It sets o.Keys and o.Timeout from c. Close the client
// when it is no longer needed.
func Open(c config.ObjectStore, o objstore.Options) (*objstore.Client, error) {
	at, err := config.ParseStoreLocation(c.URL)
	if err != nil {
		return nil, err
	}
	if o.Keys, err = readKeys(c.Key); err != nil {
		return nil, fmt.Errorf("karst.store.key: %w; %s", err, adviceForKey(err))
	}
	o.Timeout = c.Timeout
	if at.Bucket == "" {
		return objstore.New(objstore.NewDirBackend(at.Path), o), nil
	}
	var ca []byte
	if c.CA != "" {
		if ca, err = readText(c.CA); err != nil {
			return nil, fmt.Errorf("karst.store.ca: %w", err)
		}
	}
	bucket, err := s3.New(s3.Options{Store: c, Location: at, CA: ca, Warn: o.Warn})
	if err != nil {
		return nil, err
	}
	return objstore.New(bucket, o), nil
}

// OpenReadOnly opens the object store at url for reading only. settings are broker options such as
// karst.store.endpoint. Options that are not about a store are ignored.
func OpenReadOnly(url string, settings map[string]string, warn func(string)) (*objstore.Client, error) {
	all := map[string]string{}
	maps.Copy(all, settings)
	all["karst.store"] = url
	c, err := config.ParseObjectStore(all)
	if err != nil {
		return nil, err
	}
	return Open(c, objstore.Options{ReadOnly: true, Warn: warn})
}

// readKeys parses value as encryption keys, or as the path of a file with keys. Errors never quote
// value, which may be secret.
func readKeys(value string) (objstore.EncryptionKeys, error) {
	if value == "" {
		return nil, nil
	}
	keys, err := objstore.ParseEncryptionKeys(string(textfile.ToUTF8([]byte(value))))
	if err == nil || strings.ContainsAny(value, "\n,") {
		return keys, err
	}
	text, readErr := readText(value)
	if failure, ok := errors.AsType[*fs.PathError](readErr); ok {
		return nil, fmt.Errorf("the value is not a 32-byte key in base64 or hex, and cannot be read as a file: %w",
			failure.Err)
	} else if readErr != nil {
		return nil, readErr
	}
	return objstore.ParseEncryptionKeys(string(text))
}

// adviceForKey returns the advice for an invalid karst.store.key. It recommends the existing key
// first, because a new key cannot decrypt what is stored.
func adviceForKey(err error) string {
	if errors.Is(err, fs.ErrPermission) {
		return "do not replace the key; make the key file readable by the user that runs this process, for example " +
			"with chown"
	}
	return "use the cluster's existing key. Generate a new key only if the cluster has never had one, with: " +
		"openssl rand -base64 32"
}

func readText(file string) ([]byte, error) {
	b, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	return textfile.DecodeText(b)
}
