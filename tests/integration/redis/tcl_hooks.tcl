# full_tcl_suite.py evaluates this in the client process of Redis's test suite, before a unit.
# It keeps one failed test from failing the later ones, and changes no assertion.

proc ::await_reply {call operation} {
    set channel [lindex $call 1]
    if {[chan pending input $channel] > 0 || ![chan configure $channel -blocking]} {
        return
    }
    set timer [after 30000 {set ::reply_arrived 0}]
    chan event $channel readable {set ::reply_arrived 1}
    vwait ::reply_arrived
    chan event $channel readable {}
    after cancel $timer
    if {!$::reply_arrived} {
        error "assertion:no reply in 30 seconds"
    }
}
trace add execution ::redis::redis_safe_read enter ::await_reply
trace add execution ::redis::redis_safe_gets enter ::await_reply

rename ::test ::original_test
proc ::test {name args} {
    # The scripting unit runs most tests twice under one name: with FCALL, and with EVAL.
    upvar 1 is_eval is_eval
    if {[info exists is_eval] && !$is_eval} {
        set name "FCALL: $name"
    }
    set failed $::num_failed
    set last_client $::redis::id
    uplevel 1 [list ::original_test $name {*}$args]
    if {$::num_failed > $failed} {
        # Its connections may be blocked, in MULTI, or have unread replies.
        reconnect
        foreach id [array names ::redis::fd] {
            if {$id > $last_client && $id != $::redis::id} {
                ::redis::redisHandle$id close
            }
        }
    }
}

# Reports each packet as a line: the status, and the text in hexadecimal.
proc ::send_data_packet {channel status text args} {
    puts $channel "$status [binary encode hex [encoding convertto utf-8 $text]]"
    flush $channel
}
