# What the scripts that build a Debian package share; they source this file.

# Such as deb12: a package is built for the libraries of one release.
release=$(. /etc/os-release && echo "${ID/debian/deb}${VERSION_ID:-$VERSION_CODENAME}")

# debian_version VERSION: dpkg sorts a letter before a plus sign, so +changed must come last
debian_version() {
    echo "${1%%+*}+$release${1#"${1%%+*}"}"
}

# python_needs [PROGRAM]: the packages with the system's libraries that the carried Python uses
python_needs() {
    local library
    "$(packaging/python.sh)" -I packaging/carry_python.py --needs "$@" | while read -r library; do
        # A package may name /lib where the file is in /usr/lib
        dpkg-query --search "*${library#/usr}" | cut -d: -f1
    done | sort -u | paste -sd, | sed 's/,/, /g'
}
