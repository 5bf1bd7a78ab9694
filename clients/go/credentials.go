package holdfast

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

const fileBytesMax = 4 << 20

// newTokenSource returns a function that gives the bearer token for an endpoint, or "" if it gets none.
func newTokenSource(config Config) (func(endpoint string) string, error) {
	file, onlyTo := config.TokenFile, ""
	if file+config.Token+config.CertFile == "" {
		file, onlyTo = config.pod.tokenFile, config.pod.endpoint
	}
	if file == "" {
		if !isHeaderText(config.Token) {
			return nil, invalid("the token contains a control character")
		}
		return func(string) string { return config.Token }, nil
	}
	token, err := follow(func(paths []string) (string, error) { return readEntry(paths[0]) }, file)
	if err != nil {
		return nil, invalid("token file: %w", err)
	}
	needsTLS := isSameFile(file, config.pod.tokenFile) || isSameFile(file, filepath.Join(defaultPodDir, "token"))
	return func(endpoint string) string {
		if onlyTo != "" && endpoint != onlyTo || needsTLS && !strings.HasPrefix(endpoint, "https://") {
			return ""
		}
		return token()
	}, nil
}

// newTLSSource returns a function that gives the TLS settings for a new connection.
func newTLSSource(config Config) (func() *tls.Config, error) {
	var err error
	roots := func() *x509.CertPool { return nil }
	if config.CAFile != "" {
		if roots, err = follow(readRoots, config.CAFile); err != nil {
			return nil, invalid("CA file: %w", err)
		}
	}
	identity := func() *tls.Certificate { return &tls.Certificate{} }
	if config.CertFile != "" {
		if identity, err = follow(readIdentity, config.CertFile, cmp.Or(config.KeyFile, config.CertFile)); err != nil {
			return nil, invalid("client certificate %s: %w", config.CertFile, err)
		}
	} else if config.KeyFile != "" {
		return nil, invalid("a key file is set without a certificate file")
	}
	return func() *tls.Config {
		return &tls.Config{
			MinVersion:           tls.VersionTLS12,
			ServerName:           config.ServerName,
			RootCAs:              roots(),
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return identity(), nil },
		}
	}, nil
}

// follow returns a function that loads a value from its files on every call. While they are unusable, the
// last usable value stays in effect. A pipe is read only once, because a second read could block.
func follow[T any](load func(paths []string) (T, error), paths ...string) (func() T, error) {
	first, err := load(paths)
	if err != nil {
		return nil, err
	}
	for i, path := range paths {
		if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
			return func() T { return first }, nil
		}
		if paths[i], err = filepath.Abs(path); err != nil {
			return nil, err
		}
	}
	var last atomic.Pointer[T]
	last.Store(&first)
	return func() T {
		if value, err := load(paths); err == nil {
			last.Store(&value)
			return value
		}
		return *last.Load()
	}, nil
}

func readRoots(paths []string) (*x509.CertPool, error) {
	pem, err := readFile(paths[0])
	roots := x509.NewCertPool()
	if err == nil && !roots.AppendCertsFromPEM(pem) {
		err = fmt.Errorf("%s has no PEM certificate", paths[0])
	}
	return roots, err
}

func readIdentity(paths []string) (*tls.Certificate, error) {
	cert, err := readFile(paths[0])
	key := cert
	if err == nil && paths[1] != paths[0] {
		key, err = readFile(paths[1])
	}
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(cert, key)
	return &pair, err
}

func readEntry(path string) (string, error) {
	text, err := readFile(path)
	entry := firstEntry(string(text))
	if err == nil && (entry == "" || !isHeaderText(entry)) {
		err = fmt.Errorf("%s has only blank lines and comments, or a control character", path)
	}
	return entry, err
}

var comment = regexp.MustCompile(`(^|[\s\p{Z}])#.*`)

// firstEntry returns the first line that has a letter or a digit outside its comment, without that comment.
func firstEntry(text string) string {
	for _, line := range strings.FieldsFunc(text, func(r rune) bool { return r == '\n' || r == '\r' }) {
		entry := strings.TrimSpace(comment.ReplaceAllString(line, ""))
		if strings.ContainsFunc(entry, func(r rune) bool { return unicode.In(r, unicode.Letter, unicode.Number) }) {
			return entry
		}
	}
	return ""
}

// readFile returns the contents of a small text file as UTF-8 with LF line ends, without a byte order mark.
func readFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	data, err := readAtMost(file, fileBytesMax)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	text, isValid := decodeText(data)
	if !isValid || strings.ContainsRune(text, 0) {
		return nil, fmt.Errorf("%s is not UTF-8, or UTF-16 with a byte order mark; save the file as UTF-8", path)
	}
	return []byte(strings.NewReplacer("\ufeff", "", "\r\n", "\n", "\r", "\n").Replace(text)), nil
}

// decodeText follows a byte order mark. The standard library has no call for that.
func decodeText(data []byte) (text string, isValid bool) {
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		if len(data) >= 2 && order.Uint16(data) == 0xfeff {
			units := make([]uint16, len(data)/2)
			for i := range units {
				units[i] = order.Uint16(data[2*i:])
			}
			// Decode replaces an unpaired surrogate, so such text does not encode to the same units.
			runes := utf16.Decode(units)
			return string(runes), len(data)%2 == 0 && slices.Equal(utf16.Encode(runes), units)
		}
	}
	return string(data), utf8.Valid(data)
}

func readAtMost(reader io.Reader, limit int) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(reader, int64(limit)+1))
	if len(data) > limit {
		return nil, fmt.Errorf("more than %d bytes", limit)
	}
	return data, err
}

func isSameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return a == b || errA == nil && errB == nil && os.SameFile(infoA, infoB)
}
