package tests

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"

	kv "shardkv"
)

// The harness provides a token of a user who may only read, and the profile of root.
var readerToken, profile = os.Getenv("READER_TOKEN"), os.Getenv("XDG_CONFIG_HOME") + "/shardkv"

func userOf(db *kv.Client) string {
	defer db.Close()
	ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer unrelated"), hang)
	defer cancel()
	must(db.Exists(ctx, "go/key"))
	switch {
	case db.Delete(ctx, "other") == nil:
		return "root"
	case db.Delete(ctx, "go/key") == nil:
		return "app"
	}
	return "reader"
}

func TestSettingsPrecedence(t *testing.T) {
	tokenFile := filepath.Join(t.TempDir(), "token")
	check(os.WriteFile(tokenFile, []byte(readerToken+"\n"), 0o600))
	equal(t, userOf(connect(t, kv.WithTokenFile(tokenFile))), "reader")
	equal(t, userOf(must(kv.New())), "app")
	equal(t, userOf(connect(t, kv.WithTLSFiles(caFile, profile+"/root.pem", profile+"/root.key"))), "root")
	clearSettings(t)
	equal(t, userOf(connect(t)), "root")
	equal(t, userOf(connect(t, kv.WithTLS(tlsConfig()))), "app")
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Setenv("SHARDKV_PROFILE", profile)
	t.Setenv("SHARDKV_TOKEN", readerToken)
	equal(t, userOf(must(kv.New())), "reader")
	fails(t, errOf(connect(t, kv.WithToken("wrong")).Get(ctx, "go/key")), kv.ErrDenied)
}

func TestAnotherClusterRefusesCalls(t *testing.T) {
	_, key := start(t)
	other := connect(t, kv.WithCluster("größer"), kv.WithTimeout(time.Second))
	eventually(func() bool { return fails(t, errOf(other.Get(ctx, key)), kv.ErrUnavailable).Code == 24 })
	t.Setenv("SHARDKV_CLUSTER", "other")
	byVariable := connect(t, kv.WithTimeout(time.Second))
	eventually(func() bool { return fails(t, errOf(byVariable.Get(ctx, key)), kv.ErrUnavailable).Code == 24 })
}

// New sends nothing.
func TestInvalidSettings(t *testing.T) {
	clearSettings(t)
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	for _, option := range []kv.Option{
		nil, kv.WithAddresses(), kv.WithAddresses("db"), kv.WithAddresses("db:1,"), kv.WithAddresses("db:70000"), kv.WithTimeout(10), kv.WithCluster(""),
		kv.WithToken("secret"), kv.WithToken("secret word"), kv.WithTLS(nil), kv.WithTLSFiles(keyFile, certificateFile, keyFile),
	} {
		equal(t, strings.Contains(fails(t, errOf(kv.New(option)), kv.ErrInvalid).Error(), "secret"), false)
	}
	fails(t, errOf(kv.New(kv.WithTLS(tlsConfig()), kv.WithToken(""))), kv.ErrInvalid)
	for _, setting := range []string{"CONTROLLERS=db", "TLS_CLIENT_MODE=required", "TOKEN=word", "TLS_CA=" + caFile, "PROFILE=" + t.TempDir()} {
		name, value, _ := strings.Cut("SHARDKV_"+setting, "=")
		t.Setenv(name, value)
		equal(t, strings.Contains(fails(t, errOf(kv.New()), kv.ErrInvalid).Error(), name), true)
		t.Setenv(name, "")
	}
}

func TestReplacedTLSFilesAreUsed(t *testing.T) {
	directory := t.TempDir()
	install := func(name, source string) string {
		check(os.WriteFile(directory+name, must(os.ReadFile(source)), 0o600))
		return directory + name
	}
	files := kv.WithTLSFiles(caFile, install("/pem", certificateFile), install("/key", keyFile))
	early, late := connect(t, files), connect(t, files)
	install("/pem", profile+"/root.pem")
	equal(t, userOf(early), "app")
	install("/key", profile+"/root.key")
	equal(t, userOf(late), "root")
}

func TestUntrustedServerGetsNoRequest(t *testing.T) {
	db := connect(t, kv.WithTLSFiles(certificateFile, certificateFile, keyFile), kv.WithTimeout(300*time.Millisecond))
	eventually(func() bool {
		return strings.Contains(fails(t, db.Delete(ctx, "go/key"), kv.ErrUnavailable, context.DeadlineExceeded).Error(), "x509")
	})
}
