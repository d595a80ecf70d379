package shardkv

// This file implements docs/reference/connection-settings.md.

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc/credentials"
)

const (
	defaultAddress = "127.0.0.1:7400"
	portsPerNode   = 100
)

var (
	hostPattern  = regexp.MustCompile(`^[\w.:%-]+$`)
	tokenPattern = regexp.MustCompile(`^[!-~]+$`)
	// Quotes around a value, or a reference to a variable.
	unexpandedPattern = regexp.MustCompile(`^".*"$|^'.*'$|^<.*>$|\$[{(][a-zA-Z_].*[})]|\{\{.*\}\}|(^|/)(\$[A-Z_][A-Z\d_]+\b|%[A-Z_][A-Z\d_]+%)`)
	commentPattern    = regexp.MustCompile(`#.*`)
)

type settings struct {
	addresses []string
	tls       credentials.TransportCredentials // nil: plaintext
	token     string
	tokenFile string // empty: the token does not come from a file
	cluster   string // empty: not checked
	timeout   time.Duration
}

// Option is an argument of New.
type Option func(*settings) error

// WithAddresses names any servers or load balancers. Each argument is "host:port", or several such
// addresses separated by commas.
func WithAddresses(addresses ...string) Option {
	return func(s *settings) error {
		if strings.Contains(strings.Join(addresses, ","), "@") {
			return errors.New("an address cannot have a user name or password; use host:port")
		}
		s.addresses = strings.Split(strings.Join(addresses, ","), ",")
		for i, address := range s.addresses {
			s.addresses[i] = strings.TrimSpace(address)
			if _, port := splitAddress(s.addresses[i]); port == 0 {
				return fmt.Errorf("invalid address %q: expected host:port, as in db1:7400 or [::1]:7400", hideSecret(address))
			}
		}
		return nil
	}
}

// WithCluster makes servers of any other cluster refuse the client's calls. The default is
// SHARDKV_CLUSTER.
func WithCluster(name string) Option {
	return func(s *settings) error {
		if s.cluster = name; name == "" {
			return errors.New("the cluster name is empty")
		}
		return nil
	}
}

// WithTLSFiles names the PEM files of the CA, the client's certificate and its key. The client reads
// them again for each new connection, and reconnects if a server denies a certificate that has been
// replaced since.
func WithTLSFiles(ca, certificate, key string) Option {
	return func(s *settings) (err error) {
		s.tls, err = newFileCredentials(tlsFiles{ca, certificate, key})
		return err
	}
}

// WithTLS is an alternative to WithTLSFiles. Set ServerName if the server's certificate does not name
// the host in its address.
func WithTLS(config *tls.Config) Option {
	return func(s *settings) error {
		if config == nil {
			return errors.New("the TLS config is nil")
		}
		s.tls = credentials.NewTLS(config)
		return nil
	}
}

// WithToken identifies the user by a token instead of the certificate. It requires TLS.
func WithToken(token string) Option {
	return func(s *settings) error {
		s.tokenFile = ""
		if s.token = strings.TrimSpace(token); !tokenPattern.MatchString(s.token) {
			return errors.New("the token must be one word of printable ASCII")
		}
		if unexpandedPattern.MatchString(s.token) {
			return errors.New("the token has quotes or a variable that is not expanded; give the token itself")
		}
		return nil
	}
}

// WithTokenFile is WithToken with the contents of a file, which the client reads again after a denial.
func WithTokenFile(path string) Option {
	return func(s *settings) error {
		token, err := readText(path)
		if err != nil {
			return fmt.Errorf("cannot read the token: %w", err)
		}
		err = WithToken(token)(s)
		s.tokenFile = path
		return err
	}
}

// WithTimeout limits a call whose context has no deadline, and the wait for one response of a scan.
// The default is 10 seconds.
func WithTimeout(timeout time.Duration) Option {
	return func(s *settings) error {
		if s.timeout = timeout; timeout < time.Millisecond || timeout > timeoutMax {
			return fmt.Errorf("the timeout must be from 1ms to %v, but is %v", timeoutMax, timeout)
		}
		return nil
	}
}

func loadSettings(options []Option) (*settings, error) {
	s := &settings{timeout: 10 * time.Second}
	for _, apply := range append(clone(options), defaultCluster, defaultAddresses, defaultTLS, defaultToken) {
		if apply == nil {
			return nil, errors.New("an option is nil")
		}
		if err := apply(s); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// applyFrom adds the setting's source to an error.
func (s *settings) applyFrom(source string, apply Option) error {
	if err := apply(s); err != nil {
		return fmt.Errorf("%s: %w", source, err)
	}
	return nil
}

func defaultCluster(s *settings) error {
	if s.cluster == "" {
		s.cluster = os.Getenv("SHARDKV_CLUSTER")
	}
	return nil
}

func defaultAddresses(s *settings) error {
	if s.addresses != nil {
		return nil
	}
	if addresses := os.Getenv("SHARDKV_CONTROLLERS"); addresses != "" {
		return s.applyFrom("SHARDKV_CONTROLLERS", WithAddresses(addresses))
	}
	switch p, err := readProfile(); {
	case err != nil:
		return fmt.Errorf("cannot read the profile: %w", err)
	case p.addresses != nil:
		s.addresses = p.addresses
		return nil
	case p.isExplicit:
		return fmt.Errorf("SHARDKV_PROFILE is set, but %s is missing or empty", p.file("controllers"))
	}
	return WithAddresses(defaultAddress)(s)
}

func defaultTLS(s *settings) error {
	if s.tls != nil {
		return nil
	}
	const variables = "SHARDKV_TLS_CA, SHARDKV_TLS_CERT and SHARDKV_TLS_KEY"
	ca, certificate, key := os.Getenv("SHARDKV_TLS_CA"), os.Getenv("SHARDKV_TLS_CERT"), os.Getenv("SHARDKV_TLS_KEY")
	if ca+certificate+key != "" {
		return s.applyFrom(variables, WithTLSFiles(ca, certificate, key))
	}
	p, err := readProfile()
	// A profile without read permission is probably another user's.
	if err != nil && (p.isExplicit || !errors.Is(err, fs.ErrPermission)) {
		return fmt.Errorf("cannot read the profile: %w", err)
	}
	if p.appliesTo(s.addresses) {
		if token, isSet := os.LookupEnv("SHARDKV_TOKEN"); isSet && token == "" && s.token == "" {
			return errors.New("SHARDKV_TOKEN is empty; set it to a token, or unset it to act as the profile's administrator")
		}
		return s.applyFrom("the profile", WithTLSFiles(p.file("ca.pem"), p.file("root.pem"), p.file("root.key")))
	}
	// In 0.4, this variable could forbid plaintext. An application may still rely on that.
	if os.Getenv("SHARDKV_TLS_CLIENT_MODE") != "" {
		return errors.New("SHARDKV_TLS_CLIENT_MODE is set, but there are no TLS files; set " + variables + ", or unset it to use plaintext")
	}
	return nil
}

func defaultToken(s *settings) error {
	if token := os.Getenv("SHARDKV_TOKEN"); token != "" && s.token == "" {
		if s.tls == nil {
			return errors.New("a token is never sent in plaintext; configure TLS, or unset SHARDKV_TOKEN")
		}
		return s.applyFrom("SHARDKV_TOKEN", WithToken(token))
	}
	if s.token != "" && s.tls == nil {
		return errors.New("a token is never sent in plaintext; configure TLS")
	}
	return nil
}

type profile struct {
	directory  string
	addresses  []string // nil: there is no profile
	isExplicit bool
}

func readProfile() (profile, error) {
	p := profile{directory: os.Getenv("SHARDKV_PROFILE")}
	switch config, home := os.Getenv("XDG_CONFIG_HOME"), os.Getenv("HOME"); {
	case p.directory != "":
		p.isExplicit = true
	case config != "":
		p.directory = filepath.Join(config, "shardkv")
	case home != "":
		p.directory = filepath.Join(home, ".config", "shardkv")
	default:
		return p, nil
	}
	if strings.HasPrefix(p.directory, "~") || unexpandedPattern.MatchString(p.directory) {
		return p, fmt.Errorf("%s has a '~', quotes or a variable that is not expanded; write the full path", p.directory)
	}
	text, err := readText(p.file("controllers"))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return p, nil
	}
	words := strings.Fields(strings.ReplaceAll(commentPattern.ReplaceAllString(text, ""), ",", " "))
	if err != nil || len(words) == 0 {
		return p, err
	}
	var listed settings
	err = listed.applyFrom(p.file("controllers"), WithAddresses(words...))
	p.addresses = listed.addresses
	return p, err
}

func (p profile) file(name string) string {
	return filepath.Join(p.directory, name)
}

func (p profile) appliesTo(addresses []string) bool {
	if p.isExplicit {
		_, err := os.Stat(p.file("root.key"))
		return p.addresses != nil || err == nil
	}
	for _, node := range p.addresses {
		nodeHost, firstPort := splitAddress(node)
		for _, address := range addresses {
			host, port := splitAddress(address)
			if strings.EqualFold(host, nodeHost) && port >= firstPort && port < firstPort+portsPerNode {
				return true
			}
		}
	}
	return false
}

// splitAddress returns port 0 for an invalid address.
func splitAddress(address string) (string, uint64) {
	host, digits, _ := net.SplitHostPort(address)
	port, err := strconv.ParseUint(digits, 10, 16)
	if err != nil || !hostPattern.MatchString(host) {
		return "", 0
	}
	return host, port
}
