#!/usr/bin/env bash
# Creates and renews a cluster's TLS certificates. Each is a file NAME.pem with its private key NAME.key.
#
#   certs.sh authority               create the certificate authority (CA): ca.pem and ca.key
#   certs.sh server NAME HOST...     create a server certificate; list every DNS name (or '*.a.b') and IP address
#   certs.sh client USER             create a client certificate for USER, as named in `shardctl user add`
#   certs.sh renew NAME...           extend certificates, keeping their names and keys; the CA's NAME is ca
#   certs.sh renew --all             extend all server and client certificates
#   certs.sh list                    list the certificates and their expiry dates
#   certs.sh rotate begin            replace the CA, step 1: add a new CA to ca.pem
#   certs.sh rotate reissue          step 2: sign all certificates with the new CA; their keys stay the same
#   certs.sh rotate finish           step 3: remove the old CA. Distribute the changed files after each step
#
#   --dir DIR        the directory of the files (default certs)
#   --days N         the validity period (default 365, or 3650 for the CA)
#   --within DAYS    renew: only certificates that expire within DAYS; list: exit with 1 if there are any
#   --replace        server, client: replace an existing certificate and its key
#
# Example:
#
#   certs.sh authority
#   certs.sh server a a.internal 10.0.0.1 2001:db8::1
#   certs.sh client root
#   shardkv  --tls-ca=certs/ca.pem --tls-cert=certs/a.pem    --tls-key=certs/a.key ...
#   shardctl --tls-ca=certs/ca.pem --tls-cert=certs/root.pem --tls-key=certs/root.key status
#
# Give each machine ca.pem and its own two files. Keep ca.key private: its holder can impersonate any user or server.
#
# A renewal replaces NAME.pem atomically, and keeps its owner and mode. Running servers and clients load a new file
# within ten seconds. The previous certificate stays valid until it expires; see `shardctl cert revoke`.
#
# Exit codes: 0 success; 1 failure, or `list` found an expired certificate; 2 invalid command line.
set -euo pipefail
shopt -s nullglob inherit_errexit
export LC_ALL=C

dir=certs days='' within='' all='' replace=''
words=()
options=()

say() { printf 'certs.sh: %s\n' "$*" >&2; }
refuse() {
    say "$*"
    exit 1
}
usage() {
    say "$*; see --help"
    exit 2
}

# ---- names: they go into paths and into OpenSSL's settings -------------------------------------------------------------

check_name() {
    [[ "$1" =~ ^[A-Za-z0-9_][A-Za-z0-9_.@-]{0,63}$ ]] ||
        usage "'$1' is not a valid name: use up to 64 letters, digits and _ . @ -, and do not start with . @ or -"
}

alternative_name() { # HOST
    local host=$1 byte='(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])' label='[A-Za-z0-9_]([A-Za-z0-9_-]{0,61}[A-Za-z0-9])?'
    [[ ! "$host" =~ ^([^:]+|\[.*\]):[0-9]+$ ]] || usage "'$1' has a port; give only the host"
    [[ "$host" != \[*:*\] ]] || host=${host:1:-1}
    if [[ "$host" = 0.0.0.0 || "$host" = :: ]]; then
        usage "'$1' is for listening; give the address by which others reach the machine"
    elif [[ "$host" =~ ^($byte\.){3}$byte$ ]]; then
        echo "IP:$host"
    elif [[ "$host" =~ ^[0-9A-Fa-f]*:[0-9A-Fa-f:.]+$ ]] && openssl verify -verify_ip "$host" -help &>/dev/null; then
        echo "IP:$host" # OpenSSL gets as far as -help only with an address that it can read
    elif [[ "$host" =~ ^(\*\.$label\.)?($label\.)*$label$ && ! "$host" =~ ^[0-9.]+$ && ${#host} -le 253 ]]; then
        echo "DNS:$host"
    else
        usage "'$1' is not a DNS name or an IP address; separate hosts with spaces"
    fi
}

# ---- the folder --------------------------------------------------------------------------------------------------------

ssl() { # says something only when it fails
    local said
    said=$(openssl "$@" 2>&1) || refuse "openssl $1 failed: $said"
}
exists() { [ -e "$1" ] || [ -L "$1" ]; }
show() { openssl x509 -in "$dir/$1.pem" -noout "${@:2}" 2>/dev/null; }
end_of() { date -u -d "$(show "$1" -enddate | cut -d = -f 2)" "+$2"; } # NAME FORMAT
holds_for() { show "$1" -checkend $(($2 * 86400)) >/dev/null; }        # NAME DAYS
hosts_of() { show "$1" -ext subjectAltName | sed -E '1d; s/DNS:|IP Address:|,//g; s/^ +//'; }
is_ours() { openssl verify -no_check_time -trusted "$dir/ca.pem" "$dir/$1.pem" &>/dev/null; }

find_holders() { # sets `holders`: servers and clients
    local file
    holders=()
    for file in "$dir"/*.pem; do
        file=${file##*/}
        [ "$file" = ca.pem ] || holders+=("${file%.pem}")
    done
}

begin_writing() {
    exec 9<"$dir"
    flock -w 60 9 || refuse "another certs.sh is running in $dir; try again later"
    umask 077
    work=$(mktemp -d "$dir/.new.XXXXXX") || refuse "cannot write in $dir"
    trap 'rm -rf "$work"' EXIT
}

need_authority() { [ -e "$dir/ca.pem" ] || refuse "$dir/ca.pem does not exist: run 'certs.sh authority', or set --dir"; }
begin_signing() {
    need_authority
    [ -r "$dir/ca.key" ] || refuse "cannot read $dir/ca.key: run this command on the machine that has the CA key, as its owner"
    begin_writing
}

# By a rename, so that a reader finds the old file or the new one. A link stays, and what it points to is replaced.
publish() { # FILE of $work, MODE if it is the first of its name
    local target beside
    target=$(realpath "$dir/$1")
    beside=$(mktemp "$target.XXXXXX")
    if [ -e "$target" ]; then
        cp --attributes-only --preserve=mode "$target" "$beside" && chown --reference="$target" "$beside"
    else
        chmod "$2" "$beside"
    fi && dd if="$work/$1" of="$beside" conv=fsync status=none && mv -fT "$beside" "$target" && sync "${target%/*}/" && return
    rm -f "$beside"
    refuse "could not write $target"
}

# ---- signing -----------------------------------------------------------------------------------------------------------

request() { # NAME COMMON_NAME
    ssl req -new -config /dev/null -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$2" \
        -keyout "$work/$1.key" -out "$work/request"
}

sign() { # NAME, more options of openssl x509...
    local signer=(-CA "$dir/ca.pem" -CAkey "$dir/ca.key" -days "${days:-365}")
    if [ "$1" = ca ]; then
        signer=(-signkey "$dir/ca.key" -days "${days:-3650}")
    else
        holds_for ca 0 || refuse "the authority has expired: run 'certs.sh renew ca' first"
        holds_for ca "${days:-365}" || say "note: $1 is valid only as long as the authority, until $(end_of ca %F): certs.sh renew ca"
    fi
    ssl x509 -req -in "$work/request" "${@:2}" "${signer[@]}" \
        -set_serial "0x$(openssl rand -hex 16)" -out "$work/$1.pem"
}

make_authority() { # ca.pem and ca.key in $work
    printf '%s\n' basicConstraints=critical,CA:TRUE keyUsage=critical,keyCertSign subjectKeyIdentifier=hash >"$work/extensions"
    request ca "shardkv authority $(openssl rand -hex 4)" # two that are trusted side by side need different names
    dir=$work sign ca -extfile "$work/extensions"
}

check_authority_key() {
    local public
    public=$(show ca -pubkey) || refuse "$dir/ca.pem is not a certificate"
    [ "$public" = "$(openssl pkey -in "$dir/ca.key" -pubout 2>/dev/null)" ] || refuse "$dir/ca.key is not the key of $dir/ca.pem"
}

issue() { # NAME, lines of extensions...
    [ "$1" != ca ] || usage "'ca' is the name of the authority; choose another"
    if exists "$dir/$1.pem" || exists "$dir/$1.key"; then
        [ -n "$replace" ] || refuse "'$1' already exists in $dir: extend it with 'renew $1', or pass --replace"
        [[ ! "$dir/$1.key" -ef "$dir/ca.key" && ! "$dir/$1.pem" -ef "$dir/ca.pem" ]] || refuse "the files of '$1' are the authority's"
    fi
    check_authority_key
    printf '%s\n' basicConstraints=critical,CA:FALSE keyUsage=critical,digitalSignature authorityKeyIdentifier=keyid \
        "${@:2}" >"$work/extensions"
    request "$1" "$1"
    sign "$1" -extfile "$work/extensions"
    publish "$1.key" 600
    publish "$1.pem" 644
    echo "created $dir/$1.pem and $1.key, valid until $(end_of "$1" %F)"
}

# ---- commands ----------------------------------------------------------------------------------------------------------

takes() { # the options that mean something to the command
    local option
    for option in "${options[@]}"; do
        [[ " --dir $* " = *" $option "* ]] || usage "$option does not apply to '${words[0]}'"
    done
}

do_authority() {
    takes --days
    [ $# -eq 0 ] || usage "'authority' takes no name; set the directory with --dir"
    mkdir -p "$dir"
    begin_writing
    if exists "$dir/ca.key" || exists "$dir/ca.pem"; then
        refuse "$dir has an authority, which is never overwritten: extend it with 'renew ca', or set --dir"
    fi
    make_authority
    publish ca.key 600
    publish ca.pem 644
    echo "created $dir/ca.pem and ca.key, valid until $(end_of ca %F)"
}

do_server() {
    local host names=''
    takes --days --replace
    [ $# -ge 2 ] || usage "give a name for the files, then the hosts as in --peers: server a a.internal 10.0.0.1"
    check_name "$1"
    for host in "${@:2}"; do names+=,$(alternative_name "$host"); done
    begin_signing
    for host in "${@:2}"; do
        if [ "$host" != "$1" ] && [ "$host" != ca ] && show "$host" && [ -z "$(hosts_of "$host")" ]; then
            refuse "'$host' is the name of a client, which would be mistaken for this server; choose another host"
        fi
    done
    issue "$1" extendedKeyUsage=serverAuth,clientAuth "subjectAltName=${names#,}" # it is a client of its peers
}

do_client() {
    local name hosts lower=${*,,}
    takes --days --replace
    [ $# -eq 1 ] || usage "give the name of one user: client root"
    check_name "$1"
    begin_signing
    find_holders
    for name in "${holders[@]}"; do
        hosts=$(hosts_of "$name") || continue
        [[ " ${hosts,,} " != *" $lower "* && " ${hosts,,} " != *" *.${lower#*.} "* ]] ||
            refuse "'$1' is a host of server '$name', so this client would be mistaken for a server; choose another name"
    done
    issue "$1" extendedKeyUsage=clientAuth
}

do_renew() {
    local name
    takes --days --within --all
    [[ $# -gt 0 && -z "$all" || $# -eq 0 && -n "$all" ]] || usage "specify what to renew: either names or --all"
    for name in "$@"; do check_name "$name"; done
    begin_signing
    check_authority_key
    holders=("$@")
    [ -z "$all" ] || find_holders
    check_holders
    renew_holders
}

check_holders() {
    local name
    for name in "${holders[@]}"; do
        show "$name" || refuse "$dir/$name.pem is missing or not a certificate, so nothing is renewed; 'list' shows the names"
        is_ours "$name" || refuse "$dir/$name.pem was signed by another authority, so nothing is renewed; move it away"
        [ "$(grep -c -e '-----BEGIN ' "$dir/$name.pem")" -eq 1 ] ||
            refuse "$dir/$name.pem has more than one certificate in it, which would be lost, so nothing is renewed"
    done
}

renew_holders() {
    local name
    echo authorityKeyIdentifier=keyid >"$work/extensions" # the copied one may name the previous CA
    for name in "${holders[@]}"; do
        if [ -n "$within" ] && holds_for "$name" "$within"; then continue; fi
        # The holder's key need not be here: the request is made with the authority's, and the public one is put back.
        show "$name" -pubkey >"$work/public"
        ssl x509 -in "$dir/$name.pem" -signkey "$dir/ca.key" -out "$work/draft"
        ssl x509 -in "$work/draft" -signkey "$dir/ca.key" -x509toreq -copy_extensions copy -out "$work/request"
        sign "$name" -copy_extensions copy -force_pubkey "$work/public" -extfile "$work/extensions"
        publish "$name.pem" 644
        echo "renewed $dir/$name.pem, valid until $(end_of "$name" %F)"
    done
}

# During a rotation, $dir/rotation holds both CAs, so an interrupted step can be repeated. The first CA in ca.pem signs.
publish_bundle() { # FILE...
    awk 1 "$@" >"$work/ca.pem"
    publish ca.pem 644
}

is_reissuing() { cmp -s "$dir/ca.key" "$dir/rotation/new.key"; }

rotate_begin() {
    ! is_reissuing || refuse "a rotation is in progress: complete it with 'rotate reissue' and 'rotate finish'"
    if [ ! -d "$dir/rotation" ]; then
        check_authority_key
        [ "$(grep -c -e '-----BEGIN ' "$dir/ca.pem")" -eq 1 ] ||
            refuse "$dir/ca.pem has several certificates, which a rotation would remove; keep only the one for ca.key"
        make_authority
        mkdir "$work/rotation"
        cp "$dir/ca.pem" "$work/rotation/old.pem"
        cp "$dir/ca.key" "$work/rotation/old.key"
        mv "$work/ca.pem" "$work/rotation/new.pem"
        mv "$work/ca.key" "$work/rotation/new.key"
        sync "$work"/rotation/* "$work/rotation"
        mv -T "$work/rotation" "$dir/rotation"
    fi
    publish_bundle "$dir"/rotation/{old,new}.pem
    echo "added a new CA to $dir/ca.pem. Copy it to all servers and clients, then run 'rotate reissue'"
}

rotate_reissue() {
    is_ours rotation/new || refuse "$dir/ca.pem lacks the new CA: run 'rotate begin' again"
    check_holders
    cp "$dir/rotation/new.key" "$work/ca.key"
    publish ca.key 600
    publish_bundle "$dir"/rotation/{new,old}.pem
    renew_holders
    echo "signed all certificates with the new CA. Copy each to its server or client, then run 'rotate finish'"
}

rotate_finish() {
    local name
    is_reissuing || refuse "the old CA still signs: run 'rotate reissue' first"
    for name in "${holders[@]}"; do
        openssl verify -no_check_time -trusted "$dir/rotation/new.pem" "$dir/$name.pem" &>/dev/null ||
            refuse "$dir/$name.pem is not signed by the new CA: run 'rotate reissue' again, or remove the file"
    done
    publish_bundle "$dir/rotation/new.pem"
    mv "$dir/rotation" "$work"
    echo "removed the old CA from $dir/ca.pem, and deleted its key. Copy ca.pem to all servers and clients"
}

do_rotate() {
    case "$*" in
    begin | reissue) takes --days ;;
    finish) takes ;;
    *) usage "'rotate' takes one step: begin, reissue or finish" ;;
    esac
    begin_signing
    [ "$1" = begin ] || [ -d "$dir/rotation" ] || refuse "no rotation is in progress: start one with 'rotate begin'"
    find_holders
    "rotate_$1"
}

do_list() {
    local name kind hosts left troubles=() row='%-20s %-9s %-16s %9s  %s\n'
    takes --within
    [ $# -eq 0 ] || usage "'list' takes no name; set the directory with --dir"
    need_authority
    find_holders
    # shellcheck disable=SC2059
    printf "$row" NAME KIND 'EXPIRES (UTC)' 'DAYS LEFT' HOSTS
    for name in ca "${holders[@]}"; do
        if ! hosts=$(hosts_of "$name"); then
            troubles+=("$dir/$name.pem is not a certificate")
            continue
        fi
        kind=${hosts:+server}
        [ "$name" != ca ] || kind=authority
        left=$((($(end_of "$name" %s) - EPOCHSECONDS) / 86400))
        holds_for "$name" 0 || left=expired
        # shellcheck disable=SC2059
        printf "$row" "$name" "${kind:-client}" "$(end_of "$name" '%F %R')" "$left" "${hosts:--}"
        is_ours "$name" || troubles+=("$name was signed by another authority")
        holds_for "$name" "${within:-0}" || troubles+=("$name expires on $(end_of "$name" %F): certs.sh renew $name")
    done
    for name in "${troubles[@]}"; do say "$name"; done
    [ ${#troubles[@]} -eq 0 ]
}

while [ $# -gt 0 ]; do
    case "$1" in --dir=* | --days=* | --within=*) set -- "${1%%=*}" "${1#*=}" "${@:2}" ;; esac
    [[ "$1" != -* ]] || options+=("$1")
    case "$1" in
    -h | --help)
        sed -n '2,/^set /{/^set /d;s/^# \{0,1\}//;p}' "$0"
        exit 0
        ;;
    --dir)
        [[ "${2:-}" = [!-]* ]] || usage "--dir needs a directory"
        dir=$2
        shift
        ;;
    --days | --within)
        [[ "${2:-}" =~ ^[1-9][0-9]{0,4}$ ]] || usage "$1: '${2:-}' is not a number of days from 1 to 99999"
        if [ "$1" = --days ]; then days=$2; else within=$2; fi
        shift
        ;;
    --all) all=yes ;;
    --replace) replace=yes ;;
    -*) usage "unknown option '$1'" ;;
    *) words+=("$1") ;;
    esac
    shift
done
command -v openssl >/dev/null || refuse "openssl is not in the PATH: apt install openssl"
case "${words[0]:-}" in
authority | server | client | renew | rotate | list) "do_${words[0]}" "${words[@]:1}" ;;
*) usage "${words[0]:+unknown command ${words[0]@Q}; }use authority, server, client, renew, rotate or list" ;;
esac
