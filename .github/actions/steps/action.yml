name: Run steps
description: Installs the tools for steps of .ci/run or .ci/long, and runs those steps.

inputs:
  script:
    description: run or long
    required: true
  steps:
    description: The names of the steps
    required: true

runs:
  using: composite
  steps:
    - uses: dtolnay/rust-toolchain@master
      with:
        # Warnings are errors here, and each release of Rust adds some, so the version is fixed.
        # It is also the oldest that the manifests allow.
        toolchain: ${{ inputs.steps == 'fuzz' && 'nightly' || '1.100' }}
        components: clippy, rustfmt
        targets: thumbv7em-none-eabihf, wasm32-unknown-unknown, x86_64-unknown-linux-musl
    - uses: actions/setup-node@v7
      with:
        node-version: 26
    - uses: mamba-org/setup-micromamba@v3
    # Debian packages and network namespaces need root. A tool that cannot be installed fails the job.
    - shell: bash
      env:
        CARGO_INCREMENTAL: "0"
        SCRIPT: ${{ inputs.script }}
        STEPS: ${{ inputs.steps }}
      run: |
        read -ra steps <<<"$STEPS"
        # In a user namespace, root cannot otherwise enter the runner's home, which has the checkout.
        chmod o+x "$HOME"
        sudo git config --system safe.directory "$PWD"
        sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" bash .ci/install "${steps[@]}"
        sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" bash ".ci/$SCRIPT" "${steps[@]}" | tee "$RUNNER_TEMP/output"
    - name: Report skipped steps
      if: ${{ !cancelled() }}
      shell: bash
      run: sed -n '/^=== summary/,$ s/.*SKIPPED.*/::warning::&/p' "$RUNNER_TEMP/output"
    - name: Fail if a slow check was skipped
      if: inputs.script == 'long'
      shell: bash
      run: awk '/^=== summary/ { summary = 1 } summary && /SKIPPED/ { exit 1 }' "$RUNNER_TEMP/output"
