// Packs the built main package, and the package with the program for one platform:
//   node scripts/pack.js RUST_TARGET OUTPUT_DIRECTORY BINARY LICENSE_FILE...
// It modifies package.json, so run it in a copy of this directory.
//
// The platform packages are optional dependencies, of which npm installs only the one that matches.
// They are added here because they do not exist in the registry before a release.
import { execSync } from "node:child_process";
import * as fs from "node:fs";
import { basename, join } from "node:path";

const PLATFORMS = [
  { target: "x86_64-unknown-linux-", os: "linux", cpu: "x64" },
  { target: "aarch64-unknown-linux-", os: "linux", cpu: "arm64" },
  { target: "armv7-unknown-linux-", os: "linux", cpu: "arm" },
  { target: "x86_64-apple-darwin", os: "darwin", cpu: "x64" },
  { target: "aarch64-apple-darwin", os: "darwin", cpu: "arm64" },
  { target: "x86_64-pc-windows-", os: "win32", cpu: "x64" },
];
const packageName = ({ os, cpu }) => `interbot-${os}-${cpu}`;

const [target, output, ...files] = process.argv.slice(2);
const platform = PLATFORMS.find((platform) => target.startsWith(platform.target));
if (!platform) throw new Error(`there is no npm package for ${target}`);

const { scripts, devDependencies, prettier, ...main } = JSON.parse(fs.readFileSync("package.json"));
const { version, license } = main;
// npm checks this field against the provenance of a package that a workflow publishes.
const { GITHUB_SERVER_URL: server, GITHUB_REPOSITORY: path } = process.env;
const repository = path && { type: "git", url: `git+${server}/${path}.git` };

function pack(directory, manifest) {
  fs.writeFileSync(join(directory, "package.json"), JSON.stringify(manifest, null, 2) + "\n");
  const env = { ...process.env, npm_config_pack_destination: output };
  execSync("npm pack --silent", { cwd: directory, env, stdio: "inherit" });
}

const optionalDependencies = Object.fromEntries(PLATFORMS.map((p) => [packageName(p), version]));
pack(".", { ...main, repository, optionalDependencies });

const name = packageName(platform);
fs.mkdirSync(name);
for (const file of files) {
  fs.copyFileSync(file, join(name, basename(file)));
}
pack(name, {
  name,
  version,
  description: `The interbot program for ${platform.os} on ${platform.cpu}`,
  license,
  repository,
  os: [platform.os],
  cpu: [platform.cpu],
  preferUnplugged: true,
});
