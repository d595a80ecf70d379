#!/usr/bin/env bash
# deploy/certs.sh: what it makes and refuses, and a cluster that goes on while all its certificates are renewed. Servers
# look at their files every ten seconds, so the cluster comes first and the rest is tried meanwhile.
#   certs_test.sh BIN_DIR
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/servers.sh
. "$(dirname "$0")/../../support/cluster/servers.sh"
certs=$(realpath "$(dirname "$0")/../../../deploy/certs.sh")
cd "$work" || exit 1

# ---- a cluster with users, renewed under a writer

live=$work/live
for words in authority "server a localhost 127.0.0.1" "client root" "client guest"; do
    # shellcheck disable=SC2086
    expect 0 "created $live/" "$certs" --dir "$live" $words --days 2
done
cp -r "$live" former
group="$(at 1),$(at 2),$(at 3)"
export SHARDKV_CONTROLLERS=localhost:${ports[0]} SHARDKV_CLUSTER=certs
export SHARDKV_TLS_CA=$live/ca.pem SHARDKV_TLS_CERT=$live/a.pem SHARDKV_TLS_KEY=$live/a.key
start_replica() { start_server "s$1" 1 "$1" "$group"; }
start_server s0 0 1 "$(at 0)" --shards 4
for i in 1 2 3; do start_replica $i; done
export SHARDKV_TLS_CERT=$live/root.pem SHARDKV_TLS_KEY=$live/root.key
until_true 15 "$ctl" health "$(at 1)" || fail "the group does not come up"
expect 0 "" "$ctl" join "1=$group" --wait
expect 0 "" "$ctl" user add root --role=admin
expect 0 "" "$ctl" auth enable
for n in $(seq 600); do
    [ ! -e "$work/enough" ] || break
    "$ctl" put count "$n" >/dev/null || echo "put $n failed"
    echo "$n" >"$work/count"
    sleep 0.1
done >"$work/writer.log" 2>&1 &
process[writer]=$!
expect 0 "renewed $live/ca.pem" "$certs" --dir "$live" renew ca
expect 0 "renewed $live/a.pem" "$certs" --dir "$live" renew --all

# ---- replacing the CA

rotating=("$certs" --dir rotating)
cp -r former rotating
expect 2 "begin, reissue or finish" "${rotating[@]}" rotate
expect 1 "'rotate begin'" "${rotating[@]}" rotate reissue
expect 0 "" "${rotating[@]}" rotate begin
cp rotating/ca.pem bundle.pem
expect 0 "" "${rotating[@]}" rotate begin
expect 0 "" cmp bundle.pem rotating/ca.pem
expect 1 "'rotate reissue' first" "${rotating[@]}" rotate finish
expect 0 "" "${rotating[@]}" client late
expect 0 "" openssl verify -trusted former/ca.pem rotating/late.pem
expect 0 "" "${rotating[@]}" rotate reissue
expect 1 "in progress" "${rotating[@]}" rotate begin
cp former/root.pem rotating/ # as after an interrupted step
expect 1 "root.pem & not signed by the new CA" "${rotating[@]}" rotate finish
expect 0 "" "${rotating[@]}" rotate reissue
expect 0 "" "${rotating[@]}" rotate finish
expect 0 "" openssl verify -x509_strict -trusted rotating/ca.pem rotating/{a,root,late}.pem
expect 2 "" openssl verify -trusted rotating/ca.pem former/root.pem
expect 0 "localhost 127.0.0.1" "${rotating[@]}" list
expect 0 "" "${rotating[@]}" renew ca
[ "$(stat -c %a rotating/ca.{key,pem} | xargs)" = "600 644" ] || fail "modes: $(ls -l rotating)"

# ---- making

expect 0 "Exit codes:" "$certs" --help
expect 1 "run 'certs.sh authority'" "$certs" client bob
expect 0 "" "$certs" authority
sha256sum certs/ca.key >sums
expect 0 "" "$certs" server b b.internal 10.0.0.2 2001:db8::2 '[::1]' '*.kv.svc' --days=5
expect 1 "mistaken for & server" "$certs" client x.kv.svc
expect 1 "mistaken for & server" "$certs" client B.internal
expect 0 "as long as & authority" "$certs" client bob --days 9999
[ "$(stat -c %a certs/{ca,b}.{key,pem} | xargs)" = "600 644 600 644" ] || fail "modes: $(ls -l certs)"
verify=(openssl verify -x509_strict -trusted certs/ca.pem -purpose sslserver)
expect 2 "purpose" "${verify[@]}" certs/bob.pem

# ---- refusing

expect 1 "never overwritten" "$certs" authority
expect 2 "--replace & 'authority'" "$certs" authority --replace
expect 2 "name of the authority" "$certs" server ca c --replace
ln -s ca.key certs/link.key
expect 1 "are the authority's" "$certs" server link c --replace
rm certs/link.key
expect 1 "'b' & certs & already" "$certs" server b c
expect 1 "name & a client" "$certs" server c bob
expect 2 "not a valid name" "$certs" client ../bob
expect 2 "then the hosts" "$certs" server c
expect 2 "is for listening" "$certs" server c 0.0.0.0
for host in c:7100 '[::1]:7100'; do expect 2 "has a port" "$certs" server c "$host"; done
for host in 10.0.0.256 10.0.1 1::2::3 c,d c..d ''; do expect 2 "not a DNS name" "$certs" server c "$host"; done
expect 2 "'1y' & days" "$certs" client c --days 1y
expect 2 "unknown command 'make'" "$certs" make
expect 2 "either names or --all" "$certs" renew
expect 1 "nothing is renewed" "$certs" renew b nobody
cp former/guest.pem certs
expect 1 "by another authority" "$certs" renew guest
rm certs/guest.pem
cp certs/ca.key former
expect 1 "not the key" "$certs" --dir former renew ca

# ---- renewing: only what is due, by a rename, with names and mode as they were

expect 1 "certs.sh renew b" "$certs" list --within 30
chmod 640 certs/b.pem
ln certs/b.pem opened.pem
sha256sum opened.pem certs/{b.key,bob.pem} >>sums
expect 0 "renewed certs/b.pem" "$certs" renew --all --within 30
expect 0 "" sha256sum -c sums
expect 0 640 stat -c %a certs/b.pem
expect 0 "b.internal 10.0.0.2" "$certs" list --within 30
for ip in 10.0.0.2 2001:db8::2 ::1; do expect 0 OK "${verify[@]}" -verify_hostname b.internal -verify_ip $ip certs/b.pem; done
# One that was made without the script, and has expired.
expect 0 "" openssl req -new -key certs/b.key -subj /CN=b -out b.csr
expect 0 "" openssl x509 -req -in b.csr -CA certs/ca.pem -CAkey certs/ca.key -set_serial 1 -days -1 -out certs/b.pem
expect 1 expired "$certs" list
expect 0 "" "$certs" renew b
expect 0 OK openssl verify -trusted certs/ca.pem certs/b.pem
expect 0 "" "$certs" server b c.internal --replace
expect 0 OK "${verify[@]}" -verify_hostname c.internal certs/b.pem
[ "$(find certs -mindepth 1 | wc -l)" -eq 6 ] || fail "something is left behind: $(ls -A certs)"

# ---- the cluster again

# shellcheck disable=SC2317  # called by until_true
shows_renewed() {
    { timeout 5 openssl s_client -connect "$1" -alpn h2 -cert "$live/root.pem" -key "$live/root.key" </dev/null || true; } |
        openssl x509 | cmp - "$live/a.pem"
}
for i in 0 1 2 3; do
    until_true 25 grep -q tls.renewed "s$i.log" || fail "server $i has not noticed the renewal"
    until_true 15 shows_renewed "$(at $i)" || fail "server $i shows the former certificate"
done
end s3 TERM # so that peers shake hands anew
SHARDKV_TLS_CERT=$live/a.pem SHARDKV_TLS_KEY=$live/a.key start_replica 3
until_true 15 "$ctl" health || fail "the cluster is not well after the renewal"
touch enough
wait "${process[writer]}"
unset 'process[writer]'
[ ! -s writer.log ] || fail "the writer noticed: $(head -n 3 writer.log)"
expect 0 "$(cat count)" "$ctl" get count --tls-ca former/ca.pem --tls-cert former/root.pem # who has no new files yet
expect 1 "guest" "$ctl" get count --tls-cert "$live/guest.pem" --tls-key "$live/guest.key"
[ "$failures" -eq 0 ] && echo "$(cat count) puts through a renewal, none failed"
