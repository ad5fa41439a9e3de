//! `cargo drivers`: benchmarks, attacks, crash tests and client compatibility tests, all with the real program.
//!
//! Only `clients`, `bitswap`, `cdn`, `generators`, `websites` and `bench ilp` use the network, to install packages from npm and PyPI. Everything else
//! connects only to loopback, or within its own network namespaces.

/// Prints a line to stdout, and ignores errors. In all modules below, this replaces the macro of the standard library,
/// which panics if stdout is closed.
macro_rules! println {
    ($($text:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stdout(), $($text)*);
    }};
}

/// Prints a line to stderr, and ignores errors.
macro_rules! eprintln {
    ($($text:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stderr(), $($text)*);
    }};
}

mod abuse;
mod backing_store;
mod bench;
mod binary;
mod bitswap;
mod cargo_test;
mod cdn;
mod clients;
mod crash;
mod dht;
mod filecoin;
mod files;
mod flags;
mod generators;
mod go_search;
mod host_search;
mod internet;
mod ipfs;
mod kubo;
mod load;
mod machine;
mod market;
mod program;
mod raw_http;
mod serve;
mod soak;
mod store_contents;
mod table;
mod volunteers;
mod websites;

use std::process::ExitCode;

/// The same allocator as in `pop`, because `bench store` measures the store in this process.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "\
usage: cargo drivers COMMAND

  abuse             attack a gateway while a normal client uses it; needs `ulimit -n 20000`
      [--quick] [--size 1GiB] [--only slow-loris,headers,urls,paths,ranges,smuggling,http2,flood,
      parallel,uploads,stalled,http10] [--pop PATH] [--dir DIR] [--json]
  abuse provider    attack a provider as strangers without money while a client buys files from it
      [--seconds 60] [--peers 10] [--size 4MiB] [--only connections,idle,gossip,queries,offers,unsigned,
      channels,proofs,copies,broken-copies] [--pop PATH] [--dir DIR] [--json]
  backing-store     pin files, lose all nodes, and serve the files again from a bucket while requests to it fail;
                    needs SeaweedFS
      [--size 10GiB] [--file 256MiB] [--nodes 3] [--capacity 100GiB] [--failing 50] [--weed PATH]
      [--pop PATH] [--dir DIR] [--json]
  bench cache       replay recorded requests with a real store and with the eviction policy alone
      [--part 20] [--only adapt,web07] [--dir DIR] [--json]
  bench community   send two versions to seven followers on lines of 20 Mbit/s, beside BitTorrent; --gap is the seconds between
                    their starts; needs root and `apt-get install aria2 iproute2 mktorrent nftables`
      [--size 32MiB] [--gap 0] [--repeat 3] [--pop PATH] [--dir DIR] [--json]
  bench deploy      measure the memory and the time of a deploy, for sites of several shapes at two sizes
      [--only pages,archive,compressed,deep,symlinks,redirects,headers,netlify] [--pop PATH] [--dir DIR] [--json]
  bench differences count the bytes that returning visitors load after real updates of applications; needs npm
      [--no-control] [--pop PATH] [--dir DIR] [--json]
  bench evict       compare eviction policies with recorded requests
      [--salt 0] [--json]
  bench gateway     compare the gateway with nginx; needs `apt-get install nginx-light wrk`
      [--size 1GiB] [--files 1000] [--repeat 5] [--seconds 5] [--readers 1000]
      [--only plain,tls,small,ranges,first,miss,car,memory] [--pop PATH] [--dir DIR] [--json]
  bench hash        compare SHA-256 of blocks in batches with one block after the other
      [--repeat 7] [--json]
  bench hosts       measure a first login, the removal of a file and a change among many hosts, beside an earlier program
      --previous PATH [--repeat 5] [--only login,removal,change] [--pop PATH] [--dir DIR] [--json]
  bench ilp         forward Interledger packets, and compare the connector with `ilp-connector`; needs Node.js 26
      [--repeat 5] [--packets 50000] [--window 200] [--modules DIR] [--dir DIR] [--json]
  bench import      compare put and import with SHA-256 and a synced write, and with Kubo
      [--size 1GiB] [--large 8GiB] [--files 100000] [--kubo-files 20000] [--repeat 5]
      [--only put,cores,large,files,car,kubo] [--kubo PATH] [--pop PATH] [--dir DIR] [--json]
  bench ipfs        transfer content with Bitswap between pop and Kubo, and compare that with two Kubo nodes
      --kubo PATH [--size 256MiB] [--files 10000] [--repeat 3] [--only near,far,serve,files] [--pop PATH]
      [--dir DIR] [--json]
  bench money       accept vouchers, and start a wallet with many payment channels
      [--repeat 5] [--vouchers 20000] [--closed 100000] [--open 1000] [--dir DIR] [--json]
  bench network     compare a stream with plain TCP; measure small blocks, and the memory of idle connections
      [--size 1GiB] [--repeat 5] [--only stream,block,idle] [--pop PATH] [--dir DIR] [--json]
  bench proxy       measure a zone in front of applications: event streams, uploads, and origins that fail; needs
                    Node.js 26 and `apt-get install gunicorn nginx-light`
      [--only event-streams,parallel-uploads,slow-upload,balance,idle-timeout] [--pop PATH] [--dir DIR] [--json]
  bench roots       measure the memory, the start and the hits of a node with very many small roots; needs wrk
      [--roots 1000000] [--repeat 5] [--seconds 3] [--keep DIR] [--pop PATH] [--dir DIR] [--json]
  bench access      a visitor at cgit during a crawl beside nginx, and forward auth beside Caddy; needs root,
                    Node.js 26 and `apt-get install caddy cgit fcgiwrap git nginx-light wrk`
      [--only crawl,auth] [--repeat 5] [--seconds 60] [--pop PATH] [--dir DIR] [--json]
  bench routes      compare hits, hits among many zones, and `zone add` with an earlier program; needs wrk
      --previous PATH [--repeat 5] [--seconds 3] [--only hits,login,zones,zone-add] [--pop PATH] [--dir DIR] [--json]
  bench routing     measure the time from a query to the first offer among 8 and 32 nodes
      [--repeat 5] [--json]
  bench share       send a file between two network namespaces, beside sendme; measure the disk, and the memory for a zip;
                    needs root and `apt-get install curl iproute2 nftables`
      [--size 2GiB] [--disk 10GiB] [--zip 20GiB] [--repeat 3] [--only speed,disk,zip] [--sendme PATH] [--pop PATH]
      [--dir DIR] [--json]
  bench store       compare the block store with plain files on the same disk
      [--repeat 5] [--size 1GiB] [--blocks 100000] [--only put,get,commit,disk,memory,open]
      [--dir DIR] [--json]
  bench transfer    buy a file from other nodes, and compare that with nginx, Kubo and sendme; needs
                    `apt-get install nginx-light curl`
      [--size 1GiB] [--price \"0.01 FIL/GiB\"] [--repeat 1] [--provider-limit 100Mbit/s] [--kubo PATH] [--sendme PATH]
      [--only paid,nginx,free,noise,forwarded,tree,providers] [--pop PATH] [--dir DIR] [--json]
  bench uptime      count the requests that fail during restarts and an update, with little memory, and beside idle and
                    slow clients; measure the time until an outage is reported; needs `ulimit -n 20000`
      [--only restarts,memory,idle-clients,alerts] [--restarts 20] [--stored 100000] [--streams 100] [--urls 1000000]
      [--clients 10000] [--rounds 5] [--healthy-seconds 30] [--outage-seconds 90] [--pop PATH] [--dir DIR] [--json]
  bench width       time commands and requests with a usual number of hosts, files, rules and so on, and with ten times that
      [--repeat 3] [--only hosts,versions,...] [--pop PATH] [--dir DIR] [--json]
  bench zone        compare a zone with nginx and Varnish, and measure a site; needs
                    `apt-get install nginx-light varnish hitch wrk nghttp2-client caddy valgrind curl iproute2
                    nftables`, and root for lossy-link
      [--repeat 5] [--seconds 3] [--only hits,hits-tls,hits-1mib,hits-1mib-tls,new-tls,hits-http2,hits-60mib,
      many-urls,cold,million-urls,crawler,changes,traces,ten-million,statistics,site,site-rules,first-deploy,misses,
      large,memory,deploy,rules,failover,websockets,upload,mix,mix-304,mix-compress,app,app-holder,app-holder-large,
      cid,instructions,app-instructions,lossy-link] [--address IP] [--pop PATH] [--dir DIR] [--json]
  bitswap           exchange a file and a folder with Kubo and Helia in both directions; needs Node.js 26
      --kubo PATH [--only kubo,helia] [--node PATH] [--modules DIR] [--pop PATH] [--dir DIR]
  cdn               run servers in two places and a home behind a NAT as one CDN, in network namespaces; needs root,
                    Node.js 26, `pip install mmdb_writer` and `apt-get install bind9-dnsutils chromium curl dnsperf gdnsd
                    iproute2 nftables nginx-light openssh-server pebble unbound`; for access also oauth2-proxy and
                    `pip install oidc-provider-mock 'authlib<1.7'`
      [--only https,browser,access,download,urls,address,move,uplink,slowdown,detour,tcp,listeners,wildcard,kill,stop,partition,
      refusals,dns,members] [--repeat 3] [--ipv6]
      [--upload 1GiB] [--download 256MiB] [--out target/cdn] [--modules DIR] [--pop PATH] [--dir DIR] [--json]
  clients           read a site with curl, wget, Chromium, @helia/verified-fetch and ipfs-car;
                    needs Node.js 26 and `apt-get install curl wget chromium ffmpeg`
      [--only curl,wget,chromium,npm] [--out target/clients] [--modules DIR] [--pop PATH] [--dir DIR]
  crash             kill the provider or the client during a paid get
      [--rounds 10] [--size 512MiB] [--price \"0.01 FIL/GiB\"] [--pop PATH] [--dir DIR] [--json]
  crash gateway     kill a node during uploads, and while the gateway fetches content
      [--rounds 10] [--only upload,fetch] [--size 256MiB] [--pop PATH] [--dir DIR] [--json]
  crash store       kill a process that commits, removes, evicts and compacts [--rounds 20] [--dir DIR]
  crash power       the same with a copy of its disk at a random moment; needs root [--rounds 10] [--dir DIR]
  crash full        put, commit and compact on full disks; needs root [--dir DIR]
  dht               compare pop with Kubo in a simulated DHT of 10,000 servers, and fetch from providers of all kinds;
                    needs root and `apt-get install curl dnsmasq-base iproute2 nftables nginx-light`
      --kubo PATH [--only get,burst,site,names,announce,records,transports,relay,parts,reader] [--repeat 5]
      [--wait] [--out target/dht] [--pop PATH] [--dir DIR] [--json]
  disk-faults       make each system call of a node fail, and damage each file of its repo; needs Go 1.27
      [--only PATTERN] [--sample N] [--exhaustive] [--seed 1] [--jobs N] [--timeout 30s] [--list] [--verbose]
      [--keep-repos] [--pop PATH] [--dir /dev/shm]
  filecoin          serve a simulated Filecoin node
      [--listen 127.0.0.1:1234] [--token simulated] [--epoch-millis 1000] [--kind lotus]
  generators        deploy the output of 15 generators without a question or a warning, and compare it in Chromium with a
                    plain file server; needs Node.js 26 and `apt-get install chromium default-jdk-headless doxygen
                    python3-venv`
      [--only astro,docsify,doxygen,eleventy,hexo,javadoc,mkdocs,next,pdoc,pelican,rustdoc,sphinx,typedoc,vite,vitepress]
      [--keep DIR] [--modules DIR] [--pop PATH] [--dir DIR]
  host-search       change a host at three members with random commands, and compare who can read what with a model
      [--seed 1] [--seeds 100] [--seconds 86400] [--timeout-seconds 10] [--shrink] [--pop PATH] [--dir DIR]
  ipfs              let pop and Kubo find each other's content and names through a DHT in a network namespace
      --kubo PATH [--servers 6] [--repeat 5] [--pop PATH] [--dir DIR] [--json]
  load              let nodes publish and fetch content by themselves, mostly the same popular files
      [--nodes 4] [--seconds 60] [--sizes 4KiB,64KiB,1MiB,16MiB] [--copies 1] [--pop PATH]
      [--dir DIR] [--json]
  proxy-search      send random exchanges to an origin directly and through zones, and compare them; needs Go 1.27
      [--seed 1] [--exchanges 100000] [--duration TIME] [--replay CASE] [--jobs 16] [--timeout 30s]
      [--pop PATH] [--dir DIR]
  serve             get from an empty home to HTTPS with `pop serve`, and compare the time with Caddy's; needs root and
                    `apt-get install caddy curl dnsmasq-base iproute2 nftables pebble python3`
      [--only firewall,mistakes,reboot,home,late-join,servers,speed] [--repeat 5] [--out target/serve]
      [--pop PATH] [--dir DIR] [--json]
  soak              run a cluster with a zone, a site, paid transfers and evictions, and kill and restart its nodes in
                    turn; --memory-limit puts each node into a cgroup of its own, which usually needs root
      [--minutes 30] [--kill-seconds 60] [--pace 1] [--warm-up-seconds 180] [--no-restarts] [--memory-limit SIZE]
      [--cgroup-parent DIR] [--seed 1] [--pop PATH] [--dir DIR] [--json]
  volunteers        download and play a site's files from its followers: with seeded faults in each browser, and on lines of
                    20 Mbit/s beside Caddy; needs Node.js 26, root for speed, and `apt-get install caddy chromium dnsmasq-base
                    ffmpeg firefox-esr iproute2 libnss3-tools nftables pebble`
      [--only chromium,firefox,speed] [--seed 0] [--seeds 30] [--repeat 3] [--pop PATH] [--dir DIR] [--json]
  websites          use WordPress, Django, a chat and a bucket through zones, in Chromium with HTTPS; needs SeaweedFS,
                    Node.js 26 and `apt-get install chromium wordpress wordpress-theme-twentytwentythree php-cli
                    mariadb-server python3-django python3-boto3`
      [--only wordpress,django,streams,bucket] [--weed PATH] [--modules DIR] [--pop PATH] [--dir DIR]

--pop PATH      use this `pop` program instead of building a release
--weed PATH     use this program of SeaweedFS
--kubo PATH     run the same with this `ipfs` program of Kubo for comparison
--dir DIR       directory for temporary repos and files
--keep DIR      directory that keeps a filled repo or built sites for later runs
--modules DIR   directory with a node_modules folder where the npm packages are installed
--out DIR       directory for screenshots or logs";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let result = match args.as_slice() {
        ["abuse", "provider", flags @ ..] => abuse::provider::run(flags),
        ["abuse", flags @ ..] => abuse::run(flags),
        ["backing-store", flags @ ..] => backing_store::run(flags),
        ["bench", args @ ..] => bench::run(args),
        ["bitswap", flags @ ..] => bitswap::run(flags),
        ["cdn", flags @ ..] => cdn::run(flags),
        ["clients", flags @ ..] => clients::run(flags),
        ["crash", args @ ..] => crash::run(args),
        ["dht", "serve"] => dht::serve(),
        ["dht", flags @ ..] => dht::run(flags),
        ["disk-faults", flags @ ..] => go_search::run("disk_faults", flags),
        ["filecoin", flags @ ..] => filecoin::run(flags),
        ["generators", flags @ ..] => generators::run(flags),
        ["host-search", flags @ ..] => host_search::run(flags),
        ["ipfs", flags @ ..] => ipfs::run(flags),
        ["load", flags @ ..] => load::run(flags),
        ["proxy-search", flags @ ..] => go_search::run("proxy_search", flags),
        ["serve", flags @ ..] => serve::run(flags),
        ["soak", flags @ ..] => soak::run(flags),
        ["volunteers", flags @ ..] => volunteers::run(flags),
        ["websites", flags @ ..] => websites::run(flags),
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
