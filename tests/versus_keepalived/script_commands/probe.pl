#!/usr/bin/perl
# Writes what it finds into a file named after its first argument. It leaves a child behind that
# writes to its output when the test releases a lock, after the daemon has stopped.
use strict;
use Fcntl qw(:DEFAULT :flock);

sub slurp { local $/; open(my $file, '<', $_[0]) or return ''; return <$file> }

my $found = "/run/case/found/$ARGV[0]";
my @descriptors = grep { !/\/proc\/\d+\/fd$|probe$/ }
    map { s{.*/}{}r . '=' . readlink } grep { -l } glob('/proc/self/fd/*');
sysopen(my $file, "$found.begun", O_WRONLY | O_CREAT | O_EXCL) or exit 0;
my @stat = split ' ', slurp('/proc/self/stat') =~ s/.*\) //sr;
my %facts = (
    program => $0, arguments => join("\0", @ARGV, ''), folder => readlink('/proc/self/cwd'),
    descriptors => "@descriptors", nice => $stat[16], 'own process group' => 0 + ($stat[2] == $$),
    'own session' => 0 + ($stat[3] == $$),
    map { $_ => slurp("/proc/self/$_") } qw(environ status limits oom_score_adj),
);
print $file "$_\t", unpack('H*', $facts{$_}), "\n" for keys %facts;
close $file;
if (!fork) {
    open(my $lock, '<', '/run/case/lock');
    flock($lock, LOCK_SH);
    my $written = syswrite(STDOUT, "out\n") && syswrite(STDERR, "error\n");
    open(my $alive, '>', "$found.child") if $written;
    exit 0;
}
link("$found.begun", "$found.facts");
