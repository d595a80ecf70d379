package shardkv

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/credentials"
)

type tlsFiles struct{ ca, certificate, key string }

func (f tlsFiles) load() (*tls.Config, error) {
	if f.ca == "" || f.certificate == "" || f.key == "" {
		return nil, errors.New("TLS needs all three files: the CA, the certificate and the key")
	}
	pem, err := readText(f.ca)
	if err != nil {
		return nil, fmt.Errorf("cannot read the CA: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(pem)) {
		return nil, fmt.Errorf("%s contains no PEM certificate", f.ca)
	}
	chain, err := readText(f.certificate)
	if err != nil {
		return nil, fmt.Errorf("cannot read the certificate: %w", err)
	}
	key, err := readText(f.key)
	if err != nil {
		return nil, fmt.Errorf("cannot read the key: %w", err)
	}
	pair, err := tls.X509KeyPair([]byte(chain), []byte(key))
	if err != nil {
		return nil, fmt.Errorf("cannot load %s with the key %s: %w", f.certificate, f.key, err)
	}
	// With Certificates, Go would send none unless the server names its issuer.
	certificate := func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	return &tls.Config{RootCAs: roots, GetClientCertificate: certificate, MinVersion: tls.VersionTLS12}, nil
}

// fileCredentials picks up renewed files. While they are only partly replaced, it uses the last valid ones.
type fileCredentials struct {
	credentials.TransportCredentials
	files  tlsFiles
	latest atomic.Pointer[tls.Config]
}

func newFileCredentials(files tlsFiles) (credentials.TransportCredentials, error) {
	config, err := files.load()
	if err != nil {
		return nil, err
	}
	c := &fileCredentials{TransportCredentials: credentials.NewTLS(config), files: files}
	c.latest.Store(config)
	return c, nil
}

func (c *fileCredentials) reload() *tls.Config {
	if areRegularFiles(c.files.ca, c.files.certificate, c.files.key) {
		if config, err := c.files.load(); err == nil {
			c.latest.Store(config)
		}
	}
	return c.latest.Load()
}

func (c *fileCredentials) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return credentials.NewTLS(c.reload()).ClientHandshake(ctx, authority, conn)
}

func (c *fileCredentials) Clone() credentials.TransportCredentials { return c }

// identity is the certificate and the token that new calls use. Those that come from files are read
// again after a denial.
type identity struct {
	files     *fileCredentials // nil: the certificate does not come from files
	tokenFile string

	token      atomic.Value  // string
	generation atomic.Uint64 // grows when either changes

	mutex       sync.Mutex // one reload at a time
	certificate []byte
}

func newIdentity(s *settings) *identity {
	id := &identity{tokenFile: s.tokenFile}
	id.token.Store(s.token)
	if id.files, _ = s.tls.(*fileCredentials); id.files != nil {
		id.certificate = certificateOf(id.files.latest.Load())
	}
	return id
}

func certificateOf(config *tls.Config) []byte {
	pair, _ := config.GetClientCertificate(nil) // That of tlsFiles.load cannot fail.
	return pair.Certificate[0]
}

// A pipe can be read only once, and might block.
func areRegularFiles(paths ...string) bool {
	for _, path := range paths {
		if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
			return false
		}
	}
	return true
}

// reload returns the generation. It ignores files that are unusable.
func (id *identity) reload() uint64 {
	id.mutex.Lock()
	defer id.mutex.Unlock()
	if id.files != nil {
		if certificate := certificateOf(id.files.reload()); !bytes.Equal(certificate, id.certificate) {
			id.certificate = certificate
			id.generation.Add(1)
		}
	}
	var read settings
	if areRegularFiles(id.tokenFile) && WithTokenFile(id.tokenFile)(&read) == nil && id.token.Swap(read.token) != read.token {
		id.generation.Add(1)
	}
	return id.generation.Load()
}

func (id *identity) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + id.token.Load().(string)}, nil
}

func (*identity) RequireTransportSecurity() bool { return true }

type clusterName string

func (n clusterName) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"shardkv-cluster-bin": string(n)}, nil
}

func (clusterName) RequireTransportSecurity() bool { return false }
