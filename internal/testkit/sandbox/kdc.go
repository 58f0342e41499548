package sandbox

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// Realm is the realm of RunKDC.
const Realm = "SANDBOX.TEST"

const brokerPrincipal = "kafka/127.0.0.1"

// KDC is an MIT Kerberos server on loopback. Like Debian's default one, it requires preauthentication.
type KDC struct {
	// Config is a krb5.conf for clients. As on RHEL, it includes a directory. It allows no DNS look-ups.
	Config string
	Addr   string

	realm     string
	root, dir string
	run       *Process
}

// RunKDC starts a KDC, which is fetched with apt-get on first use. It runs until the test ends.
func RunKDC(tb TB) *KDC {
	tb.Helper()
	return RunKDCOf(tb, Realm)
}

// RunKDCOf is RunKDC for any realm.
func RunKDCOf(tb TB, realm string) *KDC {
	tb.Helper()
	NeedServers(tb)
	ctx := context.Background()
	root, err := cached(ctx, "krb5-kdc-1", sayOnStderr, func(dir string) error {
		sayOnStderr("fetching MIT Kerberos with apt-get (about 30 MB)")
		return unpackPackages(ctx, dir, hostRelease, []string{"krb5-kdc", "krb5-admin-server"})
	})
	Require(tb, err)
	dir, err := newFolder("kdc")
	Require(tb, err)

	k := &KDC{Config: filepath.Join(dir, "krb5.conf"), Addr: ReserveAddr(tb), realm: realm, root: root, dir: dir}
	tb.Cleanup(func() {
		k.Stop()
		if tb.Failed() {
			tb.Logf("the end of the KDC's log:\n%s", tail(k.Log(), 15))
		}
		_ = removeFolder(dir)
	})

	k.configure(tb)
	_, err = runTool(ctx, k.command(tb, "kdb5_util", "create", "-s", "-P", "sandbox"))
	Require(tb, err)
	k.Admin(tb, "addprinc", "-randkey", "-requires_preauth", brokerPrincipal)
	k.Admin(tb, "ktadd", "-k", k.brokerKeytab(), brokerPrincipal)
	k.Start(tb, 0)
	return k
}

var kdcFiles = map[string]string{
	"krb5.conf": `includedir $DIR/krb5.conf.d/
[libdefaults]
 default_realm = $REALM
 dns_lookup_kdc = false
 dns_lookup_realm = false
 dns_canonicalize_hostname = false
 rdns = false
`,
	"krb5.conf.d/realm": `[realms]
 $REALM = {
  kdc = $ADDR
 }
`,
	"kdc.conf": `[kdcdefaults]
 kdc_listen = $ADDR
 kdc_tcp_listen = $ADDR
[realms]
 $REALM = {
  database_name = $DIR/principal
  key_stash_file = $DIR/stash
  default_principal_flags = +preauth
 }
[dbmodules]
 db_module_dir = $MODULES
[logging]
 default = FILE:$DIR/kdc.log
`,
}

func (k *KDC) configure(tb TB) {
	tb.Helper()
	modules := strings.Join(glob(k.root, "usr/lib/*/krb5/plugins/kdb"), "")
	values := strings.NewReplacer("$DIR", k.dir, "$REALM", k.realm, "$ADDR", k.Addr, "$MODULES", modules)

	Require(tb, os.Mkdir(filepath.Join(k.dir, "krb5.conf.d"), 0o755))
	for name, text := range kdcFiles {
		Require(tb, os.WriteFile(filepath.Join(k.dir, name), []byte(values.Replace(text)), 0o644))
	}
}

func (k *KDC) command(tb TB, program string, args ...string) *exec.Cmd {
	tb.Helper()
	argv, err := throughLoader(k.root, "usr/sbin/"+program)
	Require(tb, err)

	cmd := exec.Command(argv[0], append(argv[1:], args...)...)
	cmd.Env = []string{"KRB5_CONFIG=" + k.Config, "KRB5_KDC_PROFILE=" + filepath.Join(k.dir, "kdc.conf")}
	return cmd
}

func (k *KDC) brokerKeytab() string { return filepath.Join(k.dir, "broker.keytab") }

// Admin runs one command of kadmin.local, such as addprinc or ktadd.
func (k *KDC) Admin(tb TB, args ...string) {
	tb.Helper()
	args = append([]string{"-p", "admin"}, args...)
	_, err := runTool(context.Background(), k.command(tb, "kadmin.local", args...))
	Require(tb, err)
}

// Start starts a stopped KDC, with a clock that is ahead by skew.
func (k *KDC) Start(tb TB, skew time.Duration) {
	tb.Helper()
	cmd := k.command(tb, "krb5kdc", "-n", "-T", strconv.Itoa(int(skew.Seconds())))
	run, err := StartProcess("KDC", cmd, filepath.Join(k.dir, "kdc.log"))
	Require(tb, err)
	k.run = run

	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	Require(tb, run.Await(ctx, func(context.Context) error {
		conn, err := net.Dial("tcp", k.Addr)
		if err != nil {
			return err
		}
		return conn.Close()
	}))
}

// Stop kills the KDC.
func (k *KDC) Stop() {
	if k.run != nil {
		k.run.Kill()
	}
}

// Pause freezes the KDC until Stop. It then accepts connections, but does not respond.
func (k *KDC) Pause() error { return k.run.pause() }

// Log returns the log of all runs, which has a line for each request.
func (k *KDC) Log() string {
	text, _ := os.ReadFile(filepath.Join(k.dir, "kdc.log")) // there is none before the first start
	return string(text)
}

// jaas is the login module of a broker, which only accepts tickets and so never contacts the KDC.
func (k *KDC) jaas() string {
	return fmt.Sprintf("com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true "+
		"isInitiator=false keyTab=%q principal=%q;", k.brokerKeytab(), brokerPrincipal+"@"+k.realm)
}
