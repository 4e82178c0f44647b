<?xml version="1.0" encoding="UTF-8"?>
<!-- SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0 -->
<!--
  A shop with conditional rules: packages may be fetched during installation, access to the old till expires at the
  new year, and a staged rule tests whether mail is still needed.
-->
<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <contexts>
    <context ScID="10" name="shop"/>
    <context ScID="20" name="till"/>
  </contexts>
  <rules>
    <transition><parent_ScID>default</parent_ScID><binary_ScID>shop</binary_ScID><new_ScID>shop</new_ScID></transition>
    <process_permission><source_ScID>default</source_ScID><target_ScID>shop</target_ScID><grant>signal</grant></process_permission>
    <socket_permission><source_ScID>shop</source_ScID><target_ScID>shop</target_ScID>
      <grant>create bind connect listen accept send receive</grant></socket_permission>
    <network_permission><source_ScID>default</source_ScID><target_ScID>default</target_ScID><grant>send receive connect</grant></network_permission>

    <network_permission id="packages" phase="installation"><source_ScID>default</source_ScID><target_ScID>outside</target_ScID>
      <port>443</port><grant>connect</grant></network_permission>
    <network_permission id="old-till" until="2027-01-01T00:00:00Z"><source_ScID>shop</source_ScID><target_ScID>till</target_ScID>
      <grant>connect</grant></network_permission>
    <network_permission id="mail" stage="audit"><source_ScID>shop</source_ScID><target_ScID>outside</target_ScID>
      <port>25</port><grant>connect</grant></network_permission>
    <network_permission id="watch" stage="audit" phase="configuration execution"><source_ScID>shop</source_ScID><target_ScID>till</target_ScID>
      <deny>connect</deny></network_permission>
    <system_permission id="setup" phase="installation configuration" until="2028-01-01T00:00:00Z"><source_ScID>shop</source_ScID>
      <grant>net_admin</grant></system_permission>
  </rules>
</DSP>
