package shardkv

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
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

func (c *fileCredentials) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if config, err := c.files.load(); err == nil {
		c.latest.Store(config)
	}
	return credentials.NewTLS(c.latest.Load()).ClientHandshake(ctx, authority, conn)
}

func (c *fileCredentials) Clone() credentials.TransportCredentials { return c }

type bearerToken string

func (t bearerToken) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + string(t)}, nil
}

func (bearerToken) RequireTransportSecurity() bool { return true }

type clusterName string

func (n clusterName) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"shardkv-cluster-bin": string(n)}, nil
}

func (clusterName) RequireTransportSecurity() bool { return false }
