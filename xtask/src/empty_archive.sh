#!/bin/sh
# Replaces `ar` and `lib.exe` when nothing is linked: it writes an archive without members.
for argument; do
    case "$argument" in
    *.a | *.lib)
        printf '!<arch>\n' >"${argument#-out:}"
        exit
        ;;
    esac
done
