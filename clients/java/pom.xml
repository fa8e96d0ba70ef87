<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>

  <groupId>io.github.onced</groupId>
  <artifactId>onced</artifactId>
  <version>${revision}</version>
  <name>onced</name>
  <description>Runs an operation once for each key, with a cluster of onced.</description>
  <licenses>
    <license>
      <name>Apache-2.0</name>
    </license>
  </licenses>

  <properties>
    <!-- A release sets its version with -Drevision=VERSION. -->
    <revision>1.4.0-SNAPSHOT</revision>
    <jackson.version>2.23.1</jackson.version>
    <maven.compiler.release>25</maven.compiler.release>
    <project.build.sourceEncoding>UTF-8</project.build.sourceEncoding>
    <project.build.outputTimestamp>2026-01-01T00:00:00Z</project.build.outputTimestamp>
  </properties>

  <dependencies>
    <dependency>
      <groupId>com.fasterxml.jackson.core</groupId>
      <artifactId>jackson-databind</artifactId>
      <version>${jackson.version}</version>
    </dependency>
    <dependency>
      <groupId>com.fasterxml.jackson.datatype</groupId>
      <artifactId>jackson-datatype-jdk8</artifactId>
      <version>${jackson.version}</version>
    </dependency>
    <dependency>
      <groupId>com.fasterxml.jackson.datatype</groupId>
      <artifactId>jackson-datatype-jsr310</artifactId>
      <version>${jackson.version}</version>
    </dependency>
    <dependency>
      <groupId>org.junit.jupiter</groupId>
      <artifactId>junit-jupiter</artifactId>
      <version>6.1.3</version>
      <scope>test</scope>
    </dependency>
  </dependencies>

  <build>
    <resources>
      <resource>
        <directory>.</directory>
        <includes><include>LICENSE</include></includes>
        <targetPath>META-INF</targetPath>
      </resource>
      <!-- install-file reads this copy, which needs the actual version. Filtering would also expand the properties for
           directories, so this file must not use them. -->
      <resource>
        <directory>.</directory>
        <includes><include>pom.xml</include></includes>
        <targetPath>META-INF/maven/io.github.onced/onced</targetPath>
        <filtering>true</filtering>
      </resource>
    </resources>
    <plugins>
      <plugin>
        <artifactId>maven-clean-plugin</artifactId>
        <version>3.5.0</version>
      </plugin>
      <plugin>
        <artifactId>maven-resources-plugin</artifactId>
        <version>3.5.0</version>
      </plugin>
      <plugin>
        <artifactId>maven-compiler-plugin</artifactId>
        <version>3.16.0</version>
        <configuration>
          <compilerArgs>
            <arg>-Xlint:all</arg>
            <arg>-Xdoclint:all,-missing</arg>
            <arg>-Werror</arg>
          </compilerArgs>
        </configuration>
      </plugin>
      <plugin>
        <artifactId>maven-surefire-plugin</artifactId>
        <version>3.7.0</version>
        <configuration>
          <argLine>-XX:TieredStopAtLevel=1 -XX:+UseSerialGC</argLine>
          <redirectTestOutputToFile>true</redirectTestOutputToFile>
          <systemPropertyVariables>
            <junit.jupiter.execution.timeout.default>90s</junit.jupiter.execution.timeout.default>
            <sun.net.httpserver.nodelay>true</sun.net.httpserver.nodelay>
          </systemPropertyVariables>
        </configuration>
      </plugin>
      <plugin>
        <artifactId>maven-jar-plugin</artifactId>
        <version>3.5.1</version>
        <configuration>
          <archive>
            <addMavenDescriptor>false</addMavenDescriptor>
            <manifest><addDefaultEntries>false</addDefaultEntries></manifest>
            <manifestEntries>
              <Automatic-Module-Name>io.github.onced</Automatic-Module-Name>
              <Implementation-Version>${revision}</Implementation-Version>
            </manifestEntries>
          </archive>
        </configuration>
        <executions>
          <!-- An IDE shows the Javadoc from this jar. -->
          <execution>
            <id>sources</id>
            <goals><goal>jar</goal></goals>
            <configuration>
              <classifier>sources</classifier>
              <classesDirectory>src/main/java</classesDirectory>
            </configuration>
          </execution>
        </executions>
      </plugin>
      <!-- Ant replaces the plugins for dependencies and for Checkstyle, which download far more files. -->
      <plugin>
        <artifactId>maven-antrun-plugin</artifactId>
        <version>3.2.0</version>
        <dependencies>
          <dependency>
            <groupId>com.puppycrawl.tools</groupId>
            <artifactId>checkstyle</artifactId>
            <version>14.6.0</version>
            <exclusions>
              <exclusion><groupId>org.apache.maven.doxia</groupId><artifactId>*</artifactId></exclusion>
              <exclusion><groupId>org.xmlresolver</groupId><artifactId>*</artifactId></exclusion>
            </exclusions>
          </dependency>
          <dependency>
            <groupId>commons-logging</groupId>
            <artifactId>commons-logging</artifactId>
            <version>1.4.0</version>
          </dependency>
        </dependencies>
        <executions>
          <execution>
            <id>driver-dependencies</id>
            <phase>package</phase>
            <goals><goal>run</goal></goals>
            <configuration>
              <target>
                <delete dir="target/dependency"/>
                <copy todir="target/dependency" flatten="true"><path refid="maven.runtime.classpath"/></copy>
              </target>
            </configuration>
          </execution>
          <execution>
            <id>checkstyle</id>
            <phase>verify</phase>
            <goals><goal>run</goal></goals>
            <configuration>
              <target>
                <taskdef name="checkstyle" classname="com.puppycrawl.tools.checkstyle.ant.CheckstyleAntTask"/>
                <makeurl property="rules" file="checkstyle.xml"/>
                <checkstyle config="${rules}">
                  <fileset dir="src" includes="**/*.java"/>
                  <fileset dir="../../examples/spring/src" includes="**/*.java" erroronmissingdir="false"/>
                  <fileset dir="../../e2e/generated" includes="**/*.java" erroronmissingdir="false"/>
                </checkstyle>
              </target>
            </configuration>
          </execution>
        </executions>
      </plugin>
      <plugin>
        <artifactId>maven-install-plugin</artifactId>
        <version>3.2.0</version>
      </plugin>
    </plugins>
  </build>
</project>
